//! Power losses while a real shard writes a large cart, whose head and base must stay a pair.

use std::{ops::RangeInclusive, sync::Arc};

use cartwheel_driver::shard::ManualShard;
use cartwheel_node::engine::{Engine, EngineReader};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::{AddId, NodeId, Zone},
    key::{Key, Partitions},
    object::Addition,
    request::{Operation, Request, Response},
    ring::{Layout, Member},
    view::View,
};

use crate::{on_each_engine, open};

const NODE: NodeId = NodeId(1);
/// The size of an item's attributes. Every third or fourth addition rewrites the base.
const ATTRIBUTE_BYTES: usize = 700;
/// Enough additions for the base to be split into chunks.
pub(crate) const ADDITIONS: u64 = 110;

/// Starts the only node of a cluster on an engine.
pub(crate) fn start(engine: Arc<dyn Engine>) -> ManualShard<EngineReader> {
    let zone = Zone("z1".into());
    let member = Member { id: NODE, name: "n1".into(), address: "n1:1".into(), zone, weight: 1 };
    let layout = Layout::form([member], Partitions::DEFAULT, Bucket::built_in());
    let view = Arc::new(View::new(Arc::new(layout.unwrap())));
    ManualShard::new(NODE, EngineReader::new(engine), &view)
}

pub(crate) fn call(
    shard: &mut ManualShard<EngineReader>,
    cart: &str,
    operation: Operation,
) -> Response {
    let key = Key::new(BucketName::new("carts").unwrap(), cart.as_bytes());
    let request = Request { key, operation, quorum: Some(1), strict: false, timeout_ms: 1_000 };
    let client = shard.queue(request);
    shard.turn();
    shard.commit(|reader, batch| reader.engine.commit(batch)).unwrap();
    shard.turn();
    shard.take_response(client).unwrap()
}

pub(crate) fn additions(numbers: RangeInclusive<u64>) -> Operation {
    let addition = |number: u64| {
        let attributes = Some(format!(r#"{{"note":"{}"}}"#, "x".repeat(ATTRIBUTE_BYTES)).into());
        Addition { attributes, ..Addition::new(AddId(number.into()), "milk", 1) }
    };
    let add = numbers.map(addition).collect();
    Operation::Change { cancel: [].into(), add, context: None }
}

#[test]
#[ignore = "needs FUSE; slow: recovers each engine forty times"]
fn large_cart_keeps_every_acknowledged_addition() {
    on_each_engine(|disks, kind| {
        let start = |disk| start(open(kind, &disks.dir(disk).join("store")).unwrap());
        disks.format("before");
        let mut shard = start("before");

        for number in 1..=ADDITIONS {
            // The power fails at one of the commit's changes to the disk, or else after it.
            let has_loss = number <= 10 || number > ADDITIONS - 30;
            if has_loss {
                disks.power_loss_before_change(1 + number % 5, "before", "after", number);
            }
            let response = call(&mut shard, "ann", additions(number..=number));
            assert!(matches!(response, Response::Written { .. }), "{response}");
            if !has_loss {
                continue;
            }
            let mut acknowledged = number - 1;
            if disks.cancel_power_loss() {
                disks.power_loss("before", "after", number);
                acknowledged = number;
            }

            let response = call(&mut start("after"), "ann", Operation::GetLocal);
            let Response::Held { object, .. } = response else { panic!("{kind}: {response}") };
            let found = object.additions().len() as u64;
            assert!((acknowledged..=number).contains(&found), "{kind}: {found} of {number}");
            disks.discard("after");
        }
    });
}
