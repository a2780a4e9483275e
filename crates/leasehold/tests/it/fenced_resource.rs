//! The contract of a fenced resource, over the actors of a node.

use leasehold::{Fenced, FencedError, Mark, Node, Writer};
use leasehold_testkit::fenced::{Counter, Halfway, Resource};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

type Number = Arc<Mutex<Option<u64>>>;

struct Actors {
    node: Node,
    numbers: tokio::sync::Mutex<HashMap<Mark, (Fenced<Number>, Number)>>,
}

impl Actors {
    async fn of(&self, mark: &Mark) -> (Fenced<Number>, Number) {
        let mut numbers = self.numbers.lock().await;
        if !numbers.contains_key(mark) {
            let number = Number::default();
            let actor = self.node.fenced(&mark.resource, &mark.lease, number.clone()).await.unwrap();
            numbers.insert(mark.clone(), (actor, number));
        }
        numbers[mark].clone()
    }
}

impl Resource for Actors {
    async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
        let (actor, _) = self.of(mark).await;
        actor.write(writer, move |number| *number.lock().unwrap() = Some(value)).await
    }

    async fn read(&self, mark: &Mark) -> Option<u64> {
        let (_, number) = self.of(mark).await;
        *number.lock().unwrap()
    }
}

impl Counter for Actors {
    async fn increment(&self, mark: &Mark, writer: &dyn Writer, halfway: Halfway) -> Result<(), FencedError> {
        let (actor, _) = self.of(mark).await;
        let increment = move |number: &mut Number| {
            let read = number.lock().unwrap().unwrap();
            halfway.block();
            *number.lock().unwrap() = Some(read + 1);
        };
        actor.write(writer, increment).await
    }
}

async fn actors() -> Actors {
    Actors { node: Node::connect("memory:").await.unwrap(), numbers: Default::default() }
}

leasehold_testkit::fenced_resource!(actors, halfway);
