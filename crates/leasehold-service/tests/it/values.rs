//! Requests, replies and events arrive as they were, or fail with a cause.

use crate::cluster::Cluster;
use leasehold::{
    BoxError,
    ractor::{Actor, ActorRef},
};
use leasehold_service::{
    CallError::{NotDelivered, Unknown},
    Publisher, Reason, Reply, Transport, call, protocol,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
enum Msg {
    Invert(Option<f64>, Reply<Option<f64>>),
    PublishInverse(f64, Reply<bool>),
}

protocol!(Msg, name = "inverter", event = Option<f64>);

/// The same protocol in a release whose field has another type.
#[derive(Serialize, Deserialize)]
enum Changed {
    Invert(String, Reply<Option<f64>>),
}

protocol!(Changed, name = "inverter");

struct Inverter(Publisher<Msg>);

impl Actor for Inverter {
    type Msg = Msg;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Msg>, msg: Msg, (): &mut ()) -> Result<(), BoxError> {
        match msg {
            Msg::Invert(number, reply) => reply.send(number.map(f64::recip)),
            Msg::PublishInverse(number, reply) => reply.send(self.0.publish(&Some(number.recip())).is_ok()),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_infinity_never_arrives_as_none_and_a_mismatch_has_its_path() {
    let cluster = Cluster::new();
    let (node, network) = cluster.network("a", Transport::in_process()).await;
    let election = node.election("inverter");
    let _election = network.serve_actor(election, |_, events| (Inverter(events), ())).await.unwrap();
    let inverter = network.proxy::<Msg>("inverter").unwrap();
    assert_eq!(call!(inverter, Msg::Invert, Some(2.0)), Ok(Some(0.5)));
    assert_eq!(call!(inverter, Msg::Invert, None), Ok(None));
    assert_eq!(call!(inverter, Msg::PublishInverse, 2.0), Ok(true));

    let request = call!(inverter, Msg::Invert, Some(f64::INFINITY));
    let reply = call!(inverter, Msg::Invert, Some(0.0));
    let is_published = call!(inverter, Msg::PublishInverse, 0.0);
    let results = (request, reply, is_published);
    assert!(
        matches!(
            results,
            (Err(NotDelivered(Reason::Malformed(_))), Err(Unknown(Reason::Malformed(_))), Ok(false))
        ),
        "{results:?}"
    );

    let changed = network.proxy::<Changed>("inverter").unwrap();
    let error = call!(changed, Changed::Invert, "secret".to_owned()).unwrap_err().to_string();
    assert!(error.contains("at `Invert[0]`: invalid type: string, expected f64"), "{error}");
}
