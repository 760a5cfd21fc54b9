//! Restores (rule I6): verification first, aborts, merges, and the reserved bucket.

use std::{fs, path::Path, pin::pin, time::Duration};

use cartwheel_backup::{
    BackupDir,
    restore::{Mode, Restore, abort},
};
use cartwheel_client::{Client, Options, members::NewChange};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    ring::Command,
};
use tokio::{sync::Notify, time::timeout};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    running::{MAX_WAIT, eventually},
};

/// Runs a command that must exit with 1 and print `expected`. Returns its output.
fn assert_refused(cluster: &TestCluster, command: &str, expected: &str) -> String {
    let command = format!("{command} --node {}", cluster.nodes.addresses()[0]);
    let (code, said) = cartwheel(&command.split(' ').collect::<Vec<_>>());
    assert!(code == 1 && said.contains(expected), "{command}: {code}: {said}");
    said
}

/// Makes a backup, which lasts as long as the cluster's directory, and returns its path.
fn back_up(cluster: &TestCluster, name: &str) -> String {
    let path = cluster.path(name);
    cluster.run(&format!("backup --to {path}"));
    path
}

/// Restores both built-in buckets, but stops after the last write.
async fn interrupt_restore(client: &Client, backup: &str, mode: Mode) {
    let dir = BackupDir::open(Path::new(backup)).expect("a backup");
    let buckets = ["carts", "default"].map(|name| (name.to_owned(), name.to_owned())).into();
    let plan = Restore::plan(client, &dir, &buckets, mode, MAX_WAIT).await;
    let mut plan = plan.expect("the buckets can take the backup");
    plan.close().await.expect("they close");
    plan.write(|_| ()).await.expect("the records are written");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn corrupt_and_aborted_restores_leave_the_cluster_usable_and_restorable() {
    let old = TestCluster::start(3).await;
    old.run("cart add ann milk");
    old.run("put colour red");
    let monday = back_up(&old, "monday");
    old.run("cart remove ann milk");
    old.run("cart add bo tea");
    let tuesday = back_up(&old, "tuesday");
    let corrupt = back_up(&old, "corrupt");
    old.nodes.stop().await;
    let part = BackupDir::open(Path::new(&corrupt)).expect("a backup").manifest().parts[0].clone();
    let part = Path::new(&corrupt).join(part.file);
    let mut bytes = fs::read(&part).expect("a part");
    *bytes.last_mut().expect("a byte") ^= 1;
    fs::write(&part, bytes).expect("it is writable");

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    let layout = client.refresh().await.expect("a layout").layout().number();
    assert_refused(&new, &format!("restore {corrupt}"), "corrupt at byte");
    assert_eq!(client.refresh().await.expect("a layout").layout().number(), layout);
    assert!(new.run("restore --abort").contains("no restore is unfinished"));

    // Tuesday's restore leaves a cancellation of the addition that Monday's has.
    interrupt_restore(&client, &tuesday, Mode::Fill).await;
    assert_refused(&new, &format!("restore {monday}"), "restore --abort");
    assert_refused(&new, &format!("restore {monday} --bucket carts"), "restore --abort");
    assert!(new.run("restore --abort").contains("bucket carts: aborted"));
    let colours = async || client.get(b"colour", &Options::default().strict()).await;
    assert!(colours().await.expect("the bucket is open").values.is_empty());
    assert!(!new.run("cart show bo --strict").contains("tea"));

    // The tombstones of an abort do not hide a later restore of the same backup.
    interrupt_restore(&client, &monday, Mode::Fill).await;
    new.run("restore --abort");
    // Repeating the command finishes an interrupted restore.
    interrupt_restore(&client, &monday, Mode::Fill).await;
    new.run(&format!("restore {monday}"));
    assert_eq!(colours().await.expect("the bucket is open").values, [b"red"]);
    let cart = client.cart_with("ann", Options::bucket("carts").strict()).show().await;
    assert_eq!(cart.expect("the bucket is open").items[0].additions.len(), 1);
    assert!(!new.run("cart show bo --strict").contains("tea"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_keeps_early_writes_and_can_be_resumed_but_not_aborted() {
    let old = TestCluster::start(3).await;
    old.run("cart add ann milk");
    old.run("put colour red");
    let monday = back_up(&old, "monday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    new.run("cart add ann tea --strict");
    new.run("put colour green --strict");
    assert_refused(&new, &format!("restore {monday}"), "with --merge");

    interrupt_restore(&client, &monday, Mode::Merge).await;
    assert_refused(&new, "restore --abort", "a merge cannot be aborted");
    assert_eq!(client.refresh().await.expect("a layout").restores().len(), 2, "both stay closed");
    let said = new.run(&format!("restore {monday} --merge"));
    assert!(said.contains("bucket carts: merged") && said.contains("may be back"), "{said}");

    let cart = client.cart_with("ann", Options::bucket("carts").strict()).show().await;
    let cart = cart.expect("the bucket is open");
    let items: Vec<_> = cart.items.iter().map(|item| (&*item.sku, item.quantity)).collect();
    assert_eq!(items, [("milk", 1), ("tea", 1)]);
    let colours = client.get(b"colour", &Options::default().strict()).await;
    let mut colours = colours.expect("the bucket is open").values;
    colours.sort_unstable();
    assert_eq!(colours, [&b"green"[..], b"red"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn a_merge_that_stops_while_it_opens_its_buckets_is_finished_by_a_repeat_or_an_abort() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    cluster.run("cart add ann milk --strict");
    cluster.run("put colour red --strict");
    let monday = back_up(&cluster, "monday");
    let backup = BackupDir::open(Path::new(&monday)).expect("a backup");
    let buckets = ["carts", "default"].map(|name| (name.to_owned(), name.to_owned())).into();

    for finish in ["restore --abort".to_owned(), format!("restore {monday} --merge")] {
        let plan = Restore::plan(&client, &backup, &buckets, Mode::Merge, MAX_WAIT).await;
        let mut plan = plan.expect("the buckets can take the backup");
        plan.close().await.expect("they close");
        plan.write(|_| ()).await.expect("the records are written");
        drop(plan.commit().await.expect("it commits"));
        let name = BucketName::new("carts").expect("a valid name");
        let open = NewChange::of(Command::BucketRestore { name, restore: None });
        client.stage(vec![open], false, MAX_WAIT).await.expect("a response").expect("it is valid");
        cluster.run("wait");

        cluster.run("cart remove ann milk --strict");
        cluster.run(&finish);
        assert_eq!(client.refresh().await.expect("a layout").restores(), [], "{finish}");
        assert!(!cluster.run("cart show ann --strict").contains("milk"), "{finish}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_gives_up_does_not_open_what_another_has_written() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    cluster.run("cart add ann milk --strict");
    cluster.run("put colour red --strict");
    let monday = back_up(&cluster, "monday");
    let backup = BackupDir::open(Path::new(&monday)).expect("a backup");
    cluster.run("bucket create colours");
    cluster.run("wait");
    let plan = async |names: &[(&str, &str)]| {
        let names = names.iter().map(|&(old, new)| (old.to_owned(), new.to_owned())).collect();
        Restore::plan(&client, &backup, &names, Mode::Fill, MAX_WAIT).await.expect("it is empty")
    };

    let mut refused = plan(&[("carts", "copy"), ("default", "colours")]).await;
    let mut overlapping = plan(&[("carts", "copy")]).await;
    overlapping.close().await.expect("it closes");
    overlapping.write(|_| ()).await.expect("the cart is written");
    cluster.run("put colour green --strict --bucket colours");
    let why = refused.close().await.expect_err("a client has written").to_string();
    assert!(why.contains("colours is not empty"), "{why}");

    assert!(overlapping.commit().await.is_err());
    assert!(!cluster.run("cart show ann --strict --bucket copy").contains("milk"));
    assert!(cluster.run("get colour --strict --bucket colours").contains("green"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn a_refused_restore_leaves_its_new_buckets_closed_for_a_merge() {
    let old = TestCluster::start(3).await;
    old.run("bucket create payments --atomic");
    old.run("wait");
    old.run("put 17 paid --bucket payments --if-absent");
    old.run("cart add ann milk --strict");
    let monday = back_up(&old, "monday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    let backup = BackupDir::open(Path::new(&monday)).expect("a backup");
    let names = ["carts", "payments"].map(|name| (name.to_owned(), name.to_owned())).into();
    let plan = Restore::plan(&client, &backup, &names, Mode::Fill, MAX_WAIT).await;
    let mut plan = plan.expect("the cluster is empty");
    new.run("cart add bo tea --strict");
    let why = plan.close().await.expect_err("a client has written").to_string();
    assert!(why.contains("carts is not empty") && why.contains("still closed (payments)"), "{why}");
    assert_refused(&new, "put 17 claimed --bucket payments --if-absent", "closed");
    assert!(new.run("cart show bo --strict").contains("tea"));

    new.run(&format!("restore {monday} --merge"));
    assert!(new.run("get 17 --bucket payments").contains("paid"));
    assert!(new.run("cart show ann --strict").contains("milk"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn a_merge_after_an_abort_restores_every_addition_once() {
    let old = TestCluster::start(3).await;
    old.run("cart add ann milk --strict");
    let monday = back_up(&old, "monday");
    old.run("cart remove ann milk --strict");
    let tuesday = back_up(&old, "tuesday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    interrupt_restore(&client, &tuesday, Mode::Fill).await;
    new.run("restore --abort");
    new.run("cart add ann tea --strict");
    let merge_and_check = async || {
        new.run(&format!("restore {monday} --merge --bucket carts"));
        let cart = client.cart_with("ann", Options::bucket("carts").strict()).show().await;
        let cart = cart.expect("the bucket is open");
        let items: Vec<_> = cart.items.iter().map(|item| (&*item.sku, item.quantity)).collect();
        assert_eq!(items, [("milk", 1), ("tea", 1)]);
    };
    merge_and_check().await;
    merge_and_check().await;
    // This cancels the substitute id as well.
    new.run("cart remove ann milk --strict");
    merge_and_check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_atomic_bucket_is_restored_as_atomic_and_never_merged() {
    let options = |bucket: &str| Options::bucket(bucket).with_timeout(MAX_WAIT);
    let old = TestCluster::start(3).await;
    let locks = old.client().await.atomic(options("orders"));
    locks.compare_and_swap(b"lock", None, Some(b"ann")).await.expect("it is free");
    let monday = back_up(&old, "monday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let locks = new.client().await.atomic(options("orders"));
    locks.compare_and_swap(b"lock", None, None).await.expect("a deletion leaves a record");
    let said = assert_refused(&new, &format!("restore {monday} --merge"), "in an atomic");
    assert!(said.contains("--as NAME"), "{said}");
    assert_eq!(locks.get(b"lock").await.expect("the bucket is open").value, None);
    new.run(&format!("restore {monday} --bucket orders --as saved"));
    let saved = new.client().await.atomic(options("saved"));
    assert_eq!(saved.get(b"lock").await.expect("it is read").value, Some(b"ann".to_vec()));

    new.run("bucket delete orders --with-all-keys");
    new.run("wait");
    let said = assert_refused(&new, &format!("restore {monday}"), "orders was deleted");
    assert!(said.contains("--bucket BUCKET --as NAME"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: takes dozens of layout changes"]
async fn more_buckets_than_can_be_staged_are_restored_after_interruptions() {
    let names: Vec<String> = (0..130).map(|number| format!("b{number:03}")).collect();
    let create = |(number, name): (usize, &String)| {
        // Atomic buckets are opened first, and would refuse a second restore.
        let is_atomic = number < 40;
        let kind = if is_atomic { Kind::Register } else { Kind::Cart };
        let name = BucketName::new(name).expect("a valid name");
        NewChange::of(Command::BucketCreate(Bucket { is_atomic, ..Bucket::new(name, kind, 3) }))
    };
    let old = TestCluster::start(3).await;
    let creations = names.iter().enumerate().map(create).collect();
    let staged = old.client().await.stage(creations, false, MAX_WAIT).await;
    staged.expect("the node answers").expect("the names are free");
    old.run("wait");
    old.run("put 17 paid --bucket b000 --if-absent");
    old.run("put 17 paid --bucket b039 --if-absent");
    old.run("cart add ann milk --bucket b129 --strict");
    let monday = back_up(&old, "monday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    let backup = BackupDir::open(Path::new(&monday)).expect("a backup");
    let buckets = names.iter().map(|name| (name.clone(), name.clone())).collect();
    let plan = async || Restore::plan(&client, &backup, &buckets, Mode::Merge, MAX_WAIT).await;
    let until_is_closed = async |name: &str, is_closed: bool| {
        while client.refresh().await.expect("a layout").restore_of(name).is_some() != is_closed {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };

    let mut interrupted = plan().await.expect("the cluster is empty");
    tokio::select! {
        result = interrupted.close() => panic!("the last batch has finished too: {result:?}"),
        () = until_is_closed("b000", true) => {}
    }

    let mut repeated = plan().await.expect("the restore resumes");
    repeated.close().await.expect("the other buckets close");
    repeated.write(|_| ()).await.expect("the records are written");
    tokio::select! {
        result = repeated.commit().await.expect("it commits").open() => panic!("{result:?}"),
        () = until_is_closed("b000", false) => {}
    }

    new.run(&format!("restore {monday} --merge"));
    assert_eq!(client.refresh().await.expect("a layout").restores(), []);
    for bucket in ["b000", "b039"] {
        assert!(new.run(&format!("get 17 --bucket {bucket}")).contains("paid"));
    }
    assert!(new.run("cart show ann --bucket b129 --strict").contains("milk"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_doubles_nothing_and_refuses_last_write_wins() {
    let cluster = TestCluster::start(3).await;
    let create = "bucket create latest --conflict last-write-wins";
    let of_carts = format!("{create} --kind cart --node {}", cluster.nodes.addresses()[0]);
    let (code, said) = cartwheel(&of_carts.split(' ').collect::<Vec<_>>());
    assert!(code == 254 && said.contains("carts need the conflict rule siblings"), "{said}");
    cluster.run(create);
    cluster.run("wait");
    cluster.run("put colour red --bucket latest");
    cluster.run("cart add ann milk --strict");
    cluster.run("cart add ann tea --strict");
    let monday = back_up(&cluster, "monday");
    let before = cluster.run("cart show ann --strict");

    assert_refused(&cluster, &format!("restore {monday} --merge"), "last-write-wins bucket");
    cluster.run(&format!("restore {monday} --merge --bucket carts"));
    assert_eq!(cluster.run("cart show ann --strict"), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn a_restore_lets_no_key_expire_and_prints_the_settings_that_differ() {
    let cluster = TestCluster::start(3).await;
    let change = |arguments: &str| {
        cluster.run(&format!("bucket set {arguments}"));
        cluster.run("wait");
    };
    cluster.run("cart add ann milk --strict");
    change("carts --expire-after 90d --remove-idle-keys");
    let monday = back_up(&cluster, "monday");
    let sets_period =
        |name| format!("at once):\n  cartwheel bucket set {name} --expire-after 90d --remove-idle");

    let said = cluster.run(&format!("restore {monday} --bucket carts --as copy"));
    assert!(said.contains("bucket copy: expire-after is never, but 90d in the backup"), "{said}");
    assert!(said.contains(&sets_period("copy")), "{said}");

    let merge = format!("restore {monday} --merge");
    assert_refused(&cluster, &merge, "`cartwheel bucket set carts --expire-after never`");
    change("carts --expire-after never");
    // The backup has no records for this bucket.
    change("catalogue -w 2 --accept-loss");
    let said = cluster.run(&merge);
    assert!(said.contains(&sets_period("carts")), "{said}");
    assert!(said.contains("\n  cartwheel bucket set catalogue -w 3 --cluster "), "{said}");
    assert_eq!(said.matches("in the backup").count(), 2, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a dead node until the timeout"]
async fn a_restore_without_a_quorum_changes_nothing_and_says_so() {
    let cluster = TestCluster::start(2).await;
    cluster.run("cart add ann milk");
    let backup = back_up(&cluster, "monday");
    cluster.kill(1).await;
    for cluster in [&cluster, &TestCluster::start(1).await] {
        let node = cluster.nodes.addresses()[0];
        let command = format!("restore {backup} --bucket carts --as copy --node {node}");
        let (code, said) = cartwheel(&command.split(' ').collect::<Vec<_>>());
        assert!(code != 0 && said.contains("nothing was changed"), "{code}: {said}");
        let client = cluster.client().await;
        assert!(client.members(MAX_WAIT).await.expect("the node answers").staged.is_empty());
        assert!(client.refresh().await.expect("a layout").bucket("copy").is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: backs up and restores live clusters"]
async fn an_abort_never_deletes_the_records_of_a_restore_that_succeeds() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    cluster.run("cart add ann milk");
    let backup = back_up(&cluster, "before");
    let backup = BackupDir::open(Path::new(&backup)).expect("a backup");
    let write_as = async |bucket: &str| {
        let names = [("carts".to_owned(), bucket.to_owned())].into();
        let plan = Restore::plan(&client, &backup, &names, Mode::Fill, MAX_WAIT).await;
        let mut plan = plan.expect("the bucket is new");
        plan.close().await.expect("it closes");
        plan.write(|_| ()).await.expect("the cart is written");
        plan
    };
    let has_milk = |bucket: &str| {
        cluster.run(&format!("cart show ann --strict --bucket {bucket}")).contains("milk")
    };

    let committed = write_as("kept").await.commit().await.expect("nothing has aborted it");
    let said = cluster.run("restore --abort");
    assert!(said.contains("bucket kept: its restore was already complete"), "{said}");
    assert!(has_milk("kept"));

    // That restore resumes only now, and must not open the bucket of a later one.
    cluster.run("cart remove ann milk --strict --bucket kept");
    let later = write_as("kept").await;
    committed.open().await.expect("it has nothing left to do");
    later.commit().await.expect("the bucket is still closed").open().await.expect("it opens");

    // An abort that dies after its decision has not changed the layout yet.
    let plan = write_as("late").await;
    let id = client.refresh().await.expect("a layout").restore_of("late").expect("it is closed");
    let key = format!("restore/late/{}", id.0 | 1);
    let outcomes = client.atomic(Options::bucket("system").with_timeout(MAX_WAIT));
    outcomes.compare_and_swap(key.as_bytes(), None, Some(b"aborted")).await.expect("it is first");
    assert!(plan.commit().await.is_err());
    let repeat = format!("restore {} --bucket carts --as late", backup.path().display());
    assert_refused(&cluster, &repeat, "abort that has not finished");
    cluster.run("restore --abort");
    assert!(!has_milk("late"));

    for bucket in ["race1", "race2", "race3"] {
        let plan = write_as(bucket).await;
        let finish = async { plan.commit().await?.open().await };
        let race = async { tokio::join!(finish, abort(&client, MAX_WAIT)) };
        let (finished, aborted) = timeout(MAX_WAIT, race).await.expect("both commands end");
        aborted.expect("the abort succeeds");
        assert_eq!(has_milk(bucket), finished.is_ok(), "{bucket}: {finished:?}");
    }

    // The recorded outcomes are not backed up, so they cannot affect a later restore.
    let later = back_up(&cluster, "after");
    assert_refused(&cluster, &format!("restore {later} --bucket system"), "has no bucket system");
    assert_refused(&cluster, &format!("restore {later} --bucket kept --as system"), "is reserved");
    assert_refused(&cluster, &format!("backup --to {later}2 --bucket system"), "expected one of");
    cluster.run(&format!("restore {later} --bucket kept --as again"));
    assert!(has_milk("again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_notices_layout_changes_that_overlap_it() {
    let cluster = TestCluster::start(3).await;
    let (client, observer) = (cluster.client().await, cluster.client().await);
    cluster.run("cart add ann milk");
    let backup = back_up(&cluster, "monday");
    let backup = BackupDir::open(Path::new(&backup)).expect("a backup");
    let close = async |bucket: &str| {
        let names = [("carts".to_owned(), bucket.to_owned())].into();
        let mut plan = Restore::plan(&client, &backup, &names, Mode::Fill, MAX_WAIT).await?;
        plan.close().await.map(|()| plan)
    };
    let is_closing = async |bucket: &str| {
        let directory = observer.refresh().await.expect("a layout");
        let mut buckets = directory.view.layouts().flat_map(|layout| layout.live_buckets());
        buckets.any(|known| known.name.as_str() == bucket && known.is_closed())
    };
    // The change takes only milliseconds, so this polls without a pause.
    let until_closing = async |bucket: &str| {
        let polling = async { while !is_closing(bucket).await {} };
        timeout(MAX_WAIT, polling).await.expect("the layout change begins");
    };

    // It is killed while it closes its bucket, and repeated at once.
    tokio::select! {
        closed = close("repeated") => drop(closed.expect("it closes")),
        () = until_closing("repeated") => {}
    }
    let plan = close("repeated").await.expect("it resumes");

    // It is aborted while it writes.
    cluster.run("restore --abort");
    let written = timeout(MAX_WAIT, plan.write(|_| ())).await.expect("it stops writing");
    assert!(written.is_err_and(|error| error.to_string().contains("has taken over")));

    // It stalls for the whole time that its bucket is closed.
    let aborted = Notify::new();
    let mut stalled = pin!(async {
        let plan = close("stalled").await?;
        aborted.notified().await;
        plan.write(|_| ()).await
    });
    tokio::select! {
        ended = &mut stalled => panic!("it ended before the abort: {ended:?}"),
        () = until_closing("stalled") => {}
    }
    observer.barrier(MAX_WAIT, |_| ()).await.expect("the bucket closes");
    cluster.run("restore --abort");
    aborted.notify_one();
    assert!(timeout(MAX_WAIT, stalled).await.expect("it stops waiting").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_below_the_reap_floor_are_restored_into_the_live_cluster() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    cluster.run("cart add ann milk --strict");
    let backup = back_up(&cluster, "monday");

    // Reaping a newer cancellation raises the floor above every add_id in the backup.
    let cart = client.cart_with("cy", Options::bucket("carts").strict());
    let cancelled = cart.add("tea", 1).await.expect("it is added").add_id;
    cart.cancel(&[cancelled]).await.expect("it is removed");
    let node = cluster.nodes.addresses()[0].to_string();
    eventually("the floor has risen", || {
        cartwheel(&["reap", "--older-than", "0s", "--node", &node]);
        let add_id = cartwheel_client::add_id_text(cancelled);
        let retry = ["cart", "add", "cy", "tea", "--again", &add_id, "--node", &node];
        cartwheel(&retry).1.contains("too old")
    });

    cluster.run(&format!("restore {backup} --bucket carts --as monday"));
    assert!(cluster.run("cart show ann --strict --bucket monday").contains("milk"));
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_during_an_unfinished_restore_do_not_report_success() {
    let old = TestCluster::start(3).await;
    let path = |name: &str| old.path(name);
    old.run("put colour red");
    let monday = back_up(&old, "monday");
    old.nodes.stop().await;

    let new = TestCluster::start(3).await;
    let node = new.nodes.addresses()[0].to_string();
    interrupt_restore(&new.client().await, &monday, Mode::Fill).await;
    // The backup has no carts, so their bucket stays in use.
    new.run("cart add ann milk --strict");
    let assert_at_risk = |(code, said): (i32, String)| {
        assert!(code == 2 && said.contains("closed for a restore: default"), "{code}: {said}");
    };
    assert_at_risk(cartwheel(&["backup", "--to", &path("live"), "--node", &node]));
    new.nodes.stop().await;
    let [first, second, third] = [0, 1, 2].map(|node| new.store(node).display().to_string());
    let salvaged = path("salvaged");
    let salvage = ["backup", "--to", &salvaged, "--from-stores", &first, &second, &third];
    assert_at_risk(cartwheel(&salvage));

    let last = TestCluster::start(3).await;
    for name in ["live", "salvaged"] {
        last.run(&format!("restore {} --bucket carts --as {name}", path(name)));
        assert!(last.run(&format!("cart show ann --strict --bucket {name}")).contains("milk"));
    }
}
