//! Expiry on real nodes, by `cartwheel expire` and on a schedule.

use std::{
    assert_matches,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Clock, NodeNumber},
};
use cartwheel_client::{Addition, Client, Error, Options, Refusal, new_add_id_at};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    refusals::{Row, check},
    running::eventually,
};

/// Adds an item whose id has this age.
async fn add_aged(client: &Client, cart: &str, age: Duration) -> Result<(), Error> {
    let then = UNIX_EPOCH.elapsed().expect("it is after 1970") - age;
    let addition = Addition::new(new_add_id_at(then.as_millis() as u64), "milk", 1);
    client.cart(cart).add_with_id(&addition).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a scheduled run"]
async fn abandoned_carts_expire_unless_a_member_is_down() {
    const DAY: Duration = Duration::from_secs(86_400);
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let client = cluster.client().await;
    for (cart, days) in [("abandoned", 31), ("revived", 31), ("revived", 29)] {
        add_aged(&client, cart, days * DAY).await.expect("nothing expires yet");
    }
    let rows: &[Row<'_>] = &[
        (&["expire"], 1, "no bucket expires"),
        (&["expire", "--show"], 1, "has not run yet"),
        (&["bucket", "set", "carts", "--expire-after", "59s"], 254, "1m"),
        (&["bucket", "set", "system", "--expire-after", "1d"], 1, "cannot expire"),
    ];
    check(&node, rows);

    cluster.run("bucket set carts --expire-after 30d --remove-idle-keys");
    assert!(cluster.run("bucket list").contains("30d"));
    eventually("a scheduled run removes the abandoned cart", || {
        let (code, said) = cartwheel(&["expire", "--show", "--node", &node]);
        code == 0 && said.contains("removed 1 expired keys")
    });
    assert_eq!(cluster.run("list --bucket carts").trim(), "revived");
    let refused = add_aged(&client, "late", 16 * DAY).await;
    assert_matches!(refused, Err(Error::Refused(Refusal::TooOld(_))));

    add_aged(&client, "recent", 10 * DAY).await.expect("the id is young enough");
    cluster.run("bucket set carts --expire-after 5d --remove-idle-keys");
    eventually("a shorter period starts a run", || {
        cluster.run("list --bucket carts").trim().is_empty()
    });

    cluster.kill(2).await;
    check(&node, &[(&["expire"], 1, "postponed: n3 is unreachable")]);
    check(&node, &[(&["expire", "--show"], 1, "postponed: n3 is unreachable")]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a scheduled run"]
async fn cluster_of_one_expires_on_schedule() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client().await;
    cluster.run("bucket create alone --kind cart -n 1 --accept-loss");
    let addition = Addition::new(new_add_id_at(1), "milk", 1);
    let cart = client.cart_with("abandoned", Options::bucket("alone"));
    cart.add_with_id(&addition).await.expect("nothing expires yet");
    cluster.run("bucket set alone --expire-after 1h --remove-idle-keys");
    eventually("a scheduled run removes the cart", || {
        cluster.run("list --bucket alone").trim().is_empty()
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for three intervals"]
async fn slow_clock_fails_the_command_and_becomes_a_problem() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let slow = Clock { node: NodeNumber(2), node_s: -60 * 86_400, clients_s: 0, operator_s: 0 };
    assert!(cluster.nodes.begin(2, &slow.into()).await.expect("the clock can be set"));
    cluster.run("bucket set carts --expire-after 1m --remove-idle-keys");
    check(&node, &[(&["expire"], 1, "the clock of n3 is 60d behind")]);
    eventually("status reports the clock", || {
        let (code, said) = cartwheel(&["status", "--node", &node]);
        code == 1 && said.contains("expiry is overdue") && said.contains("the clock of n3")
    });
    let logs: String = (0..3).map(|node| cluster.read_log(node)).collect();
    let is_warning = |line: &&str| line.contains("WARN") && line.contains("expiry: removed");
    assert_eq!(logs.lines().filter(is_warning).count(), 1, "{logs}");

    cluster.nodes.end(2).await.expect("the clock can be set");
    eventually("the problem ends", || cartwheel(&["status", "--node", &node]).0 == 0);
    cluster.run("expire");
}
