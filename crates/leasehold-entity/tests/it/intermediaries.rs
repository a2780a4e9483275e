//! Calls through HAProxy, which reports a request as refused if its own connection to the owner breaks before the answer.

use crate::{
    agent::{Agents, Msg, World, note},
    cluster::{Cluster, SHARDS},
};
use leasehold_entity::Entities;
use leasehold_service::{Network, Transport};
use leasehold_testkit::{
    faults::{Direction, Proxy},
    haproxy,
    server::free_port,
    steps::within,
};
use std::net::{Ipv4Addr, SocketAddr};

#[tokio::test]
async fn a_large_call_whose_answer_is_lost_behind_haproxy_is_answered_by_its_receipt() {
    let (cluster, listen) =
        (Cluster::sqlite(), SocketAddr::from((Ipv4Addr::LOCALHOST, free_port().unwrap())));
    let (node, link) = (cluster.node("a").await, Proxy::start(listen).await.unwrap());
    let haproxy = haproxy::in_front_of(link.addr()).await.unwrap();
    let network = Network::builder(&node, Transport::loopback()).listen(listen).advertise(haproxy.addr());
    let (network, storage) = (network.start().await.unwrap(), cluster.storage().await);
    let agents = Agents::serve::<false>(node, network, storage, &World::new(0), |host| host).await;
    let caller =
        Network::builder(&cluster.node("caller").await, Transport::loopback()).start().await.unwrap();
    let remote = Entities::<Msg>::new(&caller, "agent", SHARDS).unwrap().key("x");
    let texts = ["a", "b"].map(|letter| letter.repeat(20_000));
    remote.tell(Msg::Do(vec![note(&texts[0])])).await.unwrap();

    link.blackhole(Direction::Down);
    let cut = async {
        agents.until("x", &texts).await;
        link.forget();
        link.reset();
        link.heal();
    };
    assert_eq!(tokio::join!(within(remote.tell(Msg::Do(vec![note(&texts[1])]))), cut).0, Ok(()), "I15");
    assert_eq!(agents.log("x").await, texts, "I15");
}
