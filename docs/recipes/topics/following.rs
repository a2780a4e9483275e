//! A cache, a browser's events and an index in Redis.

use leasehold::fence::sqlite::Database;
use leasehold_testkit::steps::{PATIENCE, eventually, within};

fn database() -> Database {
    Database::new(rusqlite::Connection::open_in_memory().unwrap())
}

mod cache {
    use super::*;

    recipe!("follow-cache");

    #[tokio::test]
    async fn a_change_during_the_load_reaches_the_cache() {
        let db = database();
        let cache = RwLock::default();
        let load = async || {
            db.topic(PRICES).send("tea", &2).await?;
            Ok(HashMap::from([("tea".to_owned(), 1), ("milk".to_owned(), 5)]))
        };
        let wanted = HashMap::from([("tea".to_owned(), 2), ("milk".to_owned(), 5)]);
        tokio::select! {
            result = keep_prices(&db, load, &cache) => panic!("{result:?}"),
            () = eventually("the cache has the change", async || *cache.read().unwrap() == wanted) => {}
        }
    }
}

mod browser {
    use super::*;

    recipe!("follow-sse");

    #[tokio::test]
    async fn a_browser_goes_on_after_its_last_id_with_only_its_own_notices() {
        let topic = database().topic::<String>("notices");
        let connect = async |id: Option<&str>| {
            let headers =
                HeaderMap::from_iter(id.map(|id| ("last-event-id".parse().unwrap(), id.parse().unwrap())));
            notices(&topic, "ann", &headers).await
        };
        let messages = |response: Response| {
            response
                .into_body()
                .into_data_stream()
                .map(|bytes| String::from_utf8(bytes.unwrap().to_vec()).unwrap())
        };
        topic.send("ann", &"old".to_owned()).await.unwrap();
        let first = within(messages(connect(None).await).next()).await.unwrap();
        let id = first.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
        for (user, notice) in [("bob", "other"), ("ann", "new")] {
            topic.send(user, &notice.to_owned()).await.unwrap();
        }
        let second = within(messages(connect(Some(id)).await).skip(1).next()).await.unwrap();
        assert!(second.contains(r#"data: ["new"]"#), "I40: {second}");
        for id in ["1@1", "no position"] {
            assert_eq!(connect(Some(id)).await.status(), StatusCode::GONE);
        }
    }
}

mod sink {
    use super::*;
    use leasehold::{Node, Stopped, topic::Start};
    use leasehold_testkit::redis::Redis;

    recipe!("follow-sink");

    #[tokio::test]
    async fn an_index_that_is_restored_gets_its_records_again_without_traffic() {
        let server = Redis::new().start().await.unwrap();
        let client = redis::Client::open(server.url()).unwrap();
        let mut redis = client.get_multiplexed_async_connection().await.unwrap();
        let titles = database().topic::<String>("titles");
        titles.subscribe("search", 1, Start::First).await.unwrap();
        let search = titles.subscription("search").await.unwrap();
        let node = Node::connect("memory:").await.unwrap();
        let shared = (search.clone(), redis.clone());
        let worker = move |term| index(shared.0.clone(), shared.1.clone(), term);
        let election = node.election("search").lead(worker).await.unwrap();

        let mut backup = String::new();
        for (key, title) in [("1", "Emma"), ("2", "Kim")] {
            backup = redis.get::<_, Option<String>>("{titles}:position").await.unwrap().unwrap_or(backup);
            titles.send(key, &title.to_owned()).await.unwrap();
            search.caught_up(key, PATIENCE).await.unwrap();
            assert_eq!(redis.hget("{titles}", key).await.ok(), Some(title.to_owned()), "I38");
        }
        let mut restore = redis::pipe();
        restore
            .atomic()
            .hdel("{titles}", "2")
            .set("{titles}:position", backup)
            .exec_async(&mut redis)
            .await
            .unwrap();
        eventually("it is whole", async || redis.hexists("{titles}", "2").await.unwrap()).await;
        assert_eq!(election.stop(PATIENCE).await, Stopped::Clean);
    }
}
