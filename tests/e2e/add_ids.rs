//! The ids that a cart accepts once it has many cancellations (rule C1).

use cartwheel_client::{AddId, Addition, Cart, Client, Error, Options, new_add_id, new_add_id_at};
use cartwheel_protocol::{bucket::Bucket, object::Object, vector_clock::VersionVector};

use crate::{cluster::TestCluster, running::eventually};

const DAY_MS: u64 = 86_400_000;

/// Returns a cart whose writes reach every owner.
fn cart(client: &Client, name: &str) -> Cart {
    client.cart_with(name, options())
}

fn options() -> Options {
    Options::bucket("carts").with_quorums(None, Some(3)).strict()
}

/// Returns as many ids with this timestamp as one change may cancel.
fn full_list(time_ms: u64) -> Vec<AddId> {
    (0..Bucket::CANCELLED_BOUND).map(|_| new_add_id_at(time_ms)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_item_stays_removed_and_wrong_clocks_block_no_addition() -> Result<(), Error> {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    eventually("the nodes agree on the time", || {
        let asking = client.cluster_time(options().timeout);
        tokio::task::block_in_place(|| futures::executor::block_on(asking)).is_some()
    });
    let now_ms = new_add_id().time_ms();

    // A late retry has no effect, and an unknown id as old may have been displaced in 0.11.0.
    let ann = cart(&client, "ann");
    let milk = Addition::new(new_add_id_at(now_ms - 60_000), "milk", 1);
    ann.add_with_id(&milk).await?;
    ann.cancel(&full_list(now_ms - 30_000)).await?;
    ann.cancel(&[milk.add_id]).await?;
    ann.add_with_id(&milk).await?;
    let rice = Addition::new(new_add_id_at(now_ms - 45_000), "rice", 1);
    let refused = ann.add_with_id(&rice).await.expect_err("it is refused");
    assert!(refused.floor().is_some_and(|floor| floor > rice.add_id), "{refused}");
    assert_eq!(ann.show().await?.items, []);

    // Ids from a wrong clock are replaced if they are new, and never removed unless they exist.
    for time_ms in [now_ms - DAY_MS, now_ms + DAY_MS] {
        let mut add = [Addition::new(new_add_id_at(time_ms), "tea", 1)];
        ann.change_with_fresh_ids(&[], &mut add).await?;
        assert!(add[0].add_id.time_ms().abs_diff(now_ms) < DAY_MS / 24, "{}", add[0]);
    }
    let future = full_list(now_ms + DAY_MS);
    let refused = ann.cancel(&future).await.expect_err("it is refused");
    assert!(matches!(&refused, Error::Invalid(why) if why.contains("ahead")), "{refused}");

    // A stored cart may be full of such ids.
    let object = Object::from_parts(VersionVector::default(), Vec::new(), future.clone());
    client.restore(b"bo", None, object, &options()).await?;
    let bo = cart(&client, "bo");
    bo.add_with_id(&Addition::new(new_add_id(), "milk", 1)).await?;
    bo.cancel(&future[..1]).await?;
    assert!(bo.add_with_id(&milk).await.expect_err("a late retry is refused").floor().is_some());
    Ok(())
}
