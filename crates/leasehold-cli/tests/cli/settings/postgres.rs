use super::{Home, MARK, SECRET};
use leasehold_testkit::postgres::{Flavour, PgBouncer, PoolMode, Postgres};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_settings_of_psql_and_of_frameworks_work() {
    let server = Postgres::new()
        .flavour(Flavour::Postgres18)
        .config("scram_iterations", "1")
        .fsync()
        .tls()
        .password(SECRET)
        .start()
        .await
        .unwrap();
    let (home, port) = (Home::of(server.dir()), server.addr().port());
    let place = format!("localhost:{port}/postgres");
    let bare = format!("postgres://postgres@{place}");
    let files = "sslrootcert=~/ca.pem&sslcert=~/client.pem&sslkey=~/client.key&password_file=~/secret";
    home.suite(&format!("{bare}?migrate=yes&{files}"), "");

    home.write(".postgresql/postgresql.crt", home.read("client.pem"));
    home.write(".postgresql/postgresql.key", home.read("client.key"));
    server.sql(r"CREATE USER reader PASSWORD 'canary:\ ''&' IN ROLE pg_read_all_data; CREATE TABLE users ()");
    let lines = format!(
        "#*:*:*:*:wrong\n*:1:*:*:wrong\n\\*:*:*:*:wrong\nlocalhost:{port}:*:reader:canary\\:\\\\ '&:rest\r\n*:*:postgres:*:canary\n"
    );
    home.write(".pgpass", &lines);
    home.write("passwords", &lines);
    let (reader, psql) =
        (format!("postgres://reader@{place}"), Flavour::Postgres18.bin().unwrap().join("psql"));
    for (address, variables) in [
        (&bare, ""),
        (&reader, "PGPASSFILE=~/passwords PGPASSWORD="),
        (&format!("{bare}?passfile=~/passwords&sslmode=allow"), "PGPASSFILE=~/none"),
        (
            &format!(r"host=localhost port = {port} dbname=postgres user=reader password='canary:\\ \'&'"),
            "PGPASSFILE=~/none",
        ),
        (
            &format!(
                "{bare}?sslmode=require&sslnegotiation=direct&sslsni=0&gssencmode=disable&connect_timeout=120"
            ),
            "",
        ),
        (
            &format!(
                "{bare}?target_session_attrs=primary&keepalives_count=3&tcp_user_timeout=90000&client_encoding=UTF8"
            ),
            "",
        ),
    ] {
        assert!(home.control(&psql, &["-XAtwc", "TABLE leasehold.entry", address], variables).contains(MARK));
        home.reaches(address, variables);
    }
    for address in [
        format!(
            "{bare}?pgbouncer=true&connection_limit=1&pool_timeout=9&supa=base-pooler.x&sslmode=no-verify"
        ),
        format!("postgresql+asyncpg://postgres@{place}?ssl=require"),
        format!("postgis://postgres@{place}?pool=5"),
        format!("jdbc:postgresql://{place}?user=postgres&ssl=true&sslrootcert=~/ca.pem&ApplicationName=app"),
    ] {
        home.reaches(&address, "PGSSLMODE= PGSSLROOTCERT=");
    }
    for (parameters, status, cause) in [
        ("ssl=true", 69, "unknown authority"),
        ("sslmode=require&sslaccept=strict", 69, "unknown authority"),
        ("gssencmode=require", 64, "gssencmode"),
        ("passfile=~/huge", 64, "more than 4 MiB"),
        ("schema=public", 69, "leave it out"),
    ] {
        home.says(&format!("{bare}?{parameters}"), "", status, cause);
    }
    home.finds(&reader, "", 69, &["blind", "not-measured"]);
    home.control("chmod", &["644", ".pgpass"], "");
    home.says(&bare, "", 69, "chmod 600");
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn behind_a_pooler_a_crontab_line_sends_no_mail() {
    let (server, home) = (Postgres::new().fsync().start().await.unwrap(), Home::new());
    let pooler = PgBouncer::new(PoolMode::Transaction)
        .config("pool_mode", "statement")
        .in_front_of(&server)
        .await
        .unwrap();
    let address = format!("postgres://postgres@{}/postgres?migrate=yes", pooler.addr());
    home.says(&address, "", 64, "allows no transactions");
    assert_eq!(home.run(&server.url(), "", &["doctor", "--migrate"]).0, 0);
    home.sends_no_mail(&address, "");
    home.says(&format!("{}?schema=public", server.url()), "", 69, "leave it out");
}
