//! Answers that are lost, and what is then known.

use crate::common::{
    eventually, fresh, keep, open, open_impatient, renew, request, retry_acquire, round, win, with,
};
use leasehold_core::{
    Acquire, Admit, Claim, Fence, FenceChecks, LeaseStore, Messages, ReleaseOptions, Renew, StoreErrorKind,
};
use leasehold_postgres::PostgresStore;
use leasehold_testkit::{
    Proxy, Stepper,
    conformance::replica,
    faults::Direction,
    postgres::{Postgres, PostgresServer, framing},
};

/// A store behind a proxy, with one connection and prepared statements, so that the next command is that of the next request.
async fn quiet(server: &PostgresServer) -> (Proxy, PostgresStore) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let store = open(&with(&server.url_at(proxy.addr()), "connections=1&connect_timeout=30")).await;
    round(&store, "before").await;
    (proxy, store)
}

/// Begins a renewal, and gives up at once.
async fn abandon_renewal(store: &PostgresStore, claim: &Claim) {
    assert!(Stepper::allowing(1).run(renew(store, claim)).await.is_none());
}

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_refusal_of_the_second_sending_is_no_refusal_of_the_first(fresh(&server).await),
        a_message_whose_answer_is_lost_is_sent_once(fresh(&server).await),
        a_silent_connection_is_given_up_whether_its_callers_wait_or_not(fresh(&server).await),
        callers_that_are_too_impatient_to_connect_do_not_keep_others_from_it(fresh(&server).await),
        a_cut_at_any_command_leaves_the_store_usable(fresh(&server).await),
        below_its_mark_a_resource_says_stale_whatever_was_issued(fresh(&server).await),
    );
}

/// I7: the first sending was carried out, and the second is refused: nobody may say that nothing was done.
async fn a_refusal_of_the_second_sending_is_no_refusal_of_the_first(server: &PostgresServer) {
    let (proxy, store) = quiet(server).await;
    // Each write but the first is refused.
    server.sql(
        "CREATE SEQUENCE sendings; CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN \
           IF nextval('public.sendings') > 1 THEN RAISE EXCEPTION USING ERRCODE = '42501', MESSAGE = 'no more'; END IF; \
           RETURN NULL; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON leasehold.entry EXECUTE FUNCTION refuse()",
    );
    proxy.lose_reply(1);
    match store.acquire(&request("job", "me")).await {
        Acquire::Unknown(error) => assert_eq!(*error.kind(), StoreErrorKind::Denied),
        other => panic!("the first sending made it: {other:?}"),
    }
    assert_eq!(server.sql("SELECT count(*) FROM leasehold.entry WHERE name = 'job'"), "1");
    let error = match store.acquire(&request("another", "me")).await {
        Acquire::Refused(error) => error,
        other => panic!("it was sent once, and refused: {other:?}"),
    };
    assert!(error.to_string().contains("no more"), "{error}");
}

async fn a_message_whose_answer_is_lost_is_sent_once(server: &PostgresServer) {
    let (proxy, store) = quiet(server).await;
    let message = leasehold_testkit::steps::message("greeting");
    proxy.lose_reply_to(1, "greeting");
    store.send(&replica("b"), &message).await.expect("it is found");
    // A receiver that takes each message at once.
    server.sql(
        "CREATE TABLE taken (); CREATE FUNCTION take() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN \
           DELETE FROM leasehold.entry WHERE item = new.item; INSERT INTO public.taken DEFAULT VALUES; RETURN NULL; END $$; \
         CREATE TRIGGER take AFTER INSERT ON leasehold.entry FOR EACH ROW EXECUTE FUNCTION take()",
    );
    proxy.lose_reply_to(1, "greeting");
    assert!(store.send(&replica("b"), &message).await.unwrap_err().is_unknown());
    assert_eq!((proxy.broken(), &*server.sql("SELECT count(*) FROM taken")), (2, "1"));
}

/// B19: a connection that is dead both ways while each side believes in it.
async fn a_silent_connection_is_given_up_whether_its_callers_wait_or_not(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    for waits in [true, false] {
        let store = open_impatient(&server.url_at(proxy.addr())).await;
        let claim = retry_acquire(&store, &request(&format!("job {waits}"), "me")).await;
        let (connections, swallowed) = (proxy.connections(), proxy.swallowed());
        proxy.forget();
        if waits {
            match renew(&store, &claim).await {
                Renew::Unknown(error) => {
                    assert!(matches!(error.kind(), StoreErrorKind::TimedOut(_)), "{error}");
                }
                other => panic!("nobody knows: {other:?}"),
            }
        }
        eventually("a new connection is made", async || {
            abandon_renewal(&store, &claim).await;
            proxy.connections() > connections
        })
        .await;
        assert!(proxy.swallowed() > swallowed);
        keep(&store, &claim).await;
    }
}

/// Whoever gives up while the connection is made leaves it to the next one.
async fn callers_that_are_too_impatient_to_connect_do_not_keep_others_from_it(server: &PostgresServer) {
    let (proxy, store) = quiet(server).await;
    let granted = win(&store, "job").await;
    let before = proxy.connections();
    proxy.hold(Direction::Up);
    proxy.reset();
    eventually("a login has begun", async || {
        abandon_renewal(&store, &granted.claim).await;
        proxy.connections() > before
    })
    .await;
    proxy.heal();
    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
    assert_eq!(proxy.connections(), before + 1, "the login went on without its caller");
}

/// B38's kin: every command of a round is cut once.
async fn a_cut_at_any_command_leaves_the_store_usable(server: &PostgresServer) {
    let (proxy, store) = quiet(server).await;
    for k in 1..8 {
        proxy.cut_after_command(k);
        for n in 0..4 {
            let name = format!("job {k} {n}");
            let answer = store.acquire(&request(&name, "me")).await;
            if let Acquire::Granted(granted) = answer {
                drop(renew(&store, &granted.claim).await);
                drop(store.release(&granted.claim, &ReleaseOptions::default()).await);
            }
        }
        proxy.heal();
        round(&store, &format!("after {k}")).await;
    }
    assert!(proxy.broken() >= 6);
}

/// After a restore the counter may lag behind the mark of a resource. A fence below the mark is stale then, issued or not.
async fn below_its_mark_a_resource_says_stale_whatever_was_issued(server: &PostgresServer) {
    let store = open(&server.url()).await;
    let mark = "INSERT INTO leasehold.entry (collection, name, item, value, stamp) VALUES ('fence', 'job', 'file', 7, 1)";
    server.sql(mark);
    let ask = async |fence: u64| {
        store.admit(&"file".try_into().unwrap(), &"job".try_into().unwrap(), Fence::new(fence).unwrap()).await
    };
    for issued in [
        "",
        r#"UPDATE leasehold.entry SET value = regexp_replace(value, '"fence":\d+', '"fence":3', 'g') WHERE collection = 'lease'"#,
    ] {
        server.sql(issued);
        for presented in [1, 4, 6] {
            match ask(presented).await {
                Admit::Stale(stale) => {
                    assert_eq!((stale.presented.get(), stale.highest.get()), (presented, 7));
                }
                other => panic!("{presented}: {other:?}"),
            }
        }
        assert_eq!(ask(7).await, Admit::Accepted, "what was accepted was issued");
        let absurd = ask(8).await;
        let Admit::Refused(error) = &absurd else { panic!("{absurd:?}") };
        let (fence, highest, resource) =
            (Fence::new(8).unwrap(), Fence::new(7).ok(), "file".try_into().unwrap());
        assert_eq!(*error.kind(), StoreErrorKind::NeverIssued { fence, highest, resource });
        round(&store, "job").await;
    }
    assert_eq!(server.sql("SELECT value FROM leasehold.entry WHERE collection = 'fence'"), "7");
}
