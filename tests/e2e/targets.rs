//! `campaign --target` on toy stores, whose adapters keep a file for each cart or register.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
    process::Command,
};

use crate::command::cartwheel;

/// `RESTART` runs whenever a node starts. The node's second process leaves its process group.
const TARGET: &str = r#"
name = "toy"
nodes = 3
requires = { setsid = "Debian: util-linux" }
start = 'RESTART; setsid sleep 600 & echo $! >>$TARGET_DIR/pids; touch up.txt; sleep 600'
ready = 'test -f up.txt'
logs = ["*.txt"]
adapter = '''
mkdir -p $NODE_DIR/../carts
cd $NODE_DIR/../carts
while read -r request; do
    cart=${request#*'"cart":"'}
    cart=${cart%%'"'*}
    case $request in
    *'"f":"add"'*)
        item=${request#*'"item":'}
        echo "${item%%\}*}}" >>$cart
        echo '{"type":"ok"}';;
    *'"f":"cancel"'*)
        ids=${request#*\[}
        echo "${ids%%\]*}" | tr , '\n' >>$cart.cancelled
        echo '{"type":"ok"}';;
    *)
        touch $cart $cart.cancelled
        echo '{"type":"ok","items":['"$(grep -vFf $cart.cancelled $cart | paste -sd, -)]}";;
    esac
done
'''
"#;

/// A grow-only set that writes to the disks of `COPIES`, and reads those of all nodes. A wiped node
/// copies the others' data at its second attempt. The fault `stop` makes a node exit after `heal`.
const SET: &str = r#"
name = "toy"
nodes = 3
operations = ["add", "read"]
may_lose_disks = 1
logs = ["pid"]
start = 'echo $$ | tee pid >>$TARGET_DIR/pids; exec sleep 600'
rejoin = """
[ -f tried ] || { touch tried; exit 1; }
for file in ../n[!$NODE_NUMBER]/cart-*; do grep "}$" $file >>${file##*/}; done
"""
ready = 'kill -0 $(cat pid)'
quiet = 'test -f pid'
adapter = """
cd $NODE_DIR/..
next=n$((NODE_NUMBER % 3 + 1))
while read -r request; do
    cart=${request#*'"cart":"'}
    cart=${cart%%'"'*}
    case $request in
    *'"f":"add"'*)
        item=${request#*'"item":'}
        for node in COPIES; do echo "${item%%\\}*}}" >>$node/$cart; done
        echo '{"type":"ok"}';;
    *'"f":"read"'*)
        echo '{"type":"ok","items":['"$(grep -h "}$" n?/$cart | sort -u | paste -sd, -)]}";;
    *) exit 1;;
    esac
done
"""

[[fault]]
name = "stop"
begin = 'pid=$(cat pid); rm pid; (sleep 1; kill $pid) &'
heal = 'touch $TARGET_DIR/healed-$NODE_NAME'
"#;

/// Wipes both disks that have n1's writes, with a quiet point in between.
const TWO_WIPES: &str = r#"{"seed": 1, "nodes": 3, "time_limit_ms": 3500, "quiet_at_ms": [2000],
"faults": [
  {"at_ms": 200, "for_ms": 500, "fault": {"kind": "command", "name": "stop", "nodes": ["n3"]}},
  {"at_ms": 1400, "for_ms": 500, "fault": {"kind": "wipe", "node": "n1", "way": "replace"}},
  {"at_ms": 2200, "for_ms": 500, "fault": {"kind": "wipe", "node": "n2", "way": "replace"}}
]}"#;

/// Registers in a directory that all nodes share, and a journal on each node. The fault runs
/// `BEGIN`.
const REGISTERS: &str = r#"
name = "toy"
nodes = 3
operations = ["get", "put"]
start = 'echo $$ >>$TARGET_DIR/pids; exec sleep 600'
ready = 'true'
adapter = """
cd $NODE_DIR/..
while read -r request; do
    key=${request#*'"key":"'}
    key=${key%%'"'*}
    case $request in
    *'"f":"put"'*)
        value=${request#*'"value":'}
        echo ${value%%,*} >new-$$
        mv new-$$ $key
        echo $key >>$NODE_NAME/journal
        echo '{"type":"ok"}';;
    *'"f":"get"'*) echo '{"type":"ok","value":'"$(cat $key || echo null)}";;
    *) exit 1;;
    esac
done
"""

[[fault]]
name = "compact"
begin = 'BEGIN'
heal = 'touch $TARGET_DIR/healed'
duration = "500ms"
"#;

const COMMANDS: &str = "--time-limit 4s --nemesis command --fault-every 1s";

/// Runs a campaign with kills.
fn campaign(dir: &Path, target: &str) -> (i32, String) {
    let flags = "--time-limit 5s --nemesis kill --fault-every 1s --add-fraction 0.8";
    campaign_with(dir, target, flags)
}

/// Runs [`TWO_WIPES`] on a [`SET`] that writes to these disks.
fn campaign_with_wipes(dir: &Path, copies: &str) -> (i32, String) {
    let schedule = dir.join("schedule.json");
    fs::write(&schedule, TWO_WIPES).expect("a file");
    let flags = format!("--schedule {} --add-fraction 0.8 --timeout 1s", schedule.display());
    campaign_with(dir, &SET.replace("COPIES", copies), &flags)
}

/// Runs a campaign. Returns its exit code and output.
fn campaign_with(dir: &Path, target: &str, flags: &str) -> (i32, String) {
    let file = dir.join("toy.toml").display().to_string();
    fs::write(&file, target).expect("a file");
    let store = dir.join("store").display().to_string();
    let flags = format!("campaign --seed 1 --rate 100 --concurrency 3 --carts 3 -v {flags}");
    let mut arguments: Vec<_> = flags.split(' ').collect();
    arguments.extend(["--target", &file, "--store", &store]);
    let (code, said) = cartwheel(&arguments);
    for pid in fs::read_to_string(dir.join("pids")).expect(&said).lines() {
        // A zombie has no namespace.
        assert!(!Path::new(&format!("/proc/{pid}/ns/net")).exists(), "{pid} is left");
    }
    (code, said)
}

#[test]
#[ignore = "needs a kernel network"]
fn durable_store_is_valid_in_what_can_be_judged() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", r#"touch "peer:7000?.txt""#);
    let (code, said) = campaign(dir.path(), &target);
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("3 nodes of toy") && said.contains("not judged"), "{said}");
    assert_eq!(said.matches('✓').count(), 4, "{said}");
    assert!(dir.path().join("store/latest/nodes/n2-up.txt").exists());
    assert!(dir.path().join("store/latest/nodes/n2-peer-7000-.txt").exists());
}

#[test]
#[ignore = "needs a kernel network; slow: three campaigns, which other tests would stall"]
fn outage_fails_an_sla_and_a_limit_on_write_gaps_on_an_idle_machine() {
    // The store refuses everything for most of the campaign, but stays linearizable.
    let refuse = r#"[ ! -f $TARGET_DIR/down ] || { echo '{"type":"fail"}'; continue; }"#;
    let target = REGISTERS
        .replace("BEGIN", "touch $TARGET_DIR/down")
        .replace("touch $TARGET_DIR/healed", "rm $TARGET_DIR/down")
        .replace("500ms", "3s")
        .replace("    case $request", &format!("{refuse}\n    case $request"));
    for (flag, expected, line) in [
        ("--max-write-gap 6s", 0, "✓ no gap between writes exceeded 6,000 ms"),
        ("--max-write-gap 1s", 1, "between writes exceeded 1,000 ms"),
        ("--sla p90<1s", 1, "✗ SLA p90<1s missed"),
    ] {
        let flags = format!("--time-limit 7s --nemesis command --fault-every 2s {flag}");
        let dir = tempfile::tempdir().expect("a directory");
        let (code, said) = campaign_with(dir.path(), &target, &flags);
        assert!(code == expected && said.contains(line), "{said}");
    }
}

#[test]
#[ignore = "needs a kernel network; slow: runs a live campaign"]
fn store_that_forgets_on_restart_is_invalid_and_its_report_shows_how() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", "rm -f ../carts/cart-? ../carts/cart-??; echo forgot");
    let (code, said) = campaign(dir.path(), &target);
    assert!(code == 1 && said.contains("were lost"), "{said}");

    let run = dir.path().join("store/latest");
    let page = fs::read_to_string(run.join("report.html")).expect("a page");
    assert!(page.contains("<title>INVALID: cart workload, 3 nodes of toy"), "{page}");
    assert!(page.contains(r#"href="nodes/n1.log""#) && run.join("nodes/n1.log").exists());
    let (_, data) = page.split_once(r#"id="timeline-data">"#).expect("a timeline");
    let (data, _) = data.split_once("</script>").expect("its end");
    let timeline: serde_json::Value = serde_json::from_str(data).expect("JSON");
    assert!(timeline["anomalies"][0]["title"].to_string().contains("lost in cart-"), "{data}");
    assert_eq!(timeline["faults"][0]["style"], "kill");
    assert!(timeline["logs"]["files"].to_string().contains("forgot"), "{data}");
}

#[test]
#[ignore = "needs a kernel network; slow: runs a live campaign"]
fn set_on_two_disks_survives_wipes_and_claims_nothing_about_removals() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = campaign_with_wipes(dir.path(), "$NODE_NAME $next");
    assert!(code == 0 && said.contains("VALID: set workload"), "{said}");
    assert!(said.contains("1 command, 2 wipe") && !said.contains("restarted"), "{said}");
    assert!(!said.contains("✓ no removed item"), "{said}");
    assert!(dir.path().join("healed-n3").exists());

    // The directory was emptied for the proof that it has the data, and then by the wipe.
    let logs = dir.path().join("store/latest/nodes");
    let pids = ["n1-emptied-1/pid", "n1-emptied-2/pid", "n1-pid"]
        .map(|name| fs::read_to_string(logs.join(name)).expect(name));
    assert!(pids[0] != pids[1] && pids[1] != pids[2], "{pids:?}");
}

#[test]
#[ignore = "needs a kernel network; slow: runs a live campaign"]
fn set_that_acknowledges_from_one_disk_is_invalid() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = campaign_with_wipes(dir.path(), "$NODE_NAME");
    assert!(code == 1 && said.contains("were lost"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn no_second_disk_is_wiped_while_a_wiped_node_has_exited() {
    let dir = tempfile::tempdir().expect("a directory");
    let schedule = dir.path().join("schedule.json");
    fs::write(&schedule, TWO_WIPES.replace("stop", "compact")).expect("a file");
    // The registers are on n3, and no node starts once the command has run.
    let target = REGISTERS
        .replace("BEGIN", "true")
        .replace("new-$$ $key", "new-$$ n3/$key")
        .replace("cat $key", "cat n3/$key")
        .replace("exec sleep", "test ! -f $TARGET_DIR/healed; touch up; exec sleep")
        .replace("ready = 'true'", "ready = 'test -f up'\nquiet = 'true'\nmay_lose_disks = 1");
    let flags = format!("--schedule {}", schedule.display());
    let (code, said) = campaign_with(dir.path(), &target, &flags);
    assert!(code != 0 && said.contains("1 command, 1 wipe"), "{said}");
}

/// Runs a campaign with `wipe` on [`REGISTERS`], whose nodes run `start` before they sleep.
fn wipe_registers(dir: &Path, start: &str) -> (i32, String) {
    let start = format!("{start}; touch up; sleep 600 & wait");
    let target = REGISTERS.replace("exec sleep 600", &start);
    let target = target.replace("'true'", "'test -f up'\nquiet = 'true'\nmay_lose_disks = 1");
    campaign_with(dir, &target, "--time-limit 14s --nemesis wipe")
}

#[test]
#[ignore = "needs a kernel network"]
fn wipe_is_refused_if_the_directories_have_only_a_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = wipe_registers(dir.path(), ":");
    assert!(code == 254 && said.contains("wipe would not affect the data of toy"), "{said}");
    assert!(said.contains("n1, n2 and n3 still returned a key"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn wipe_is_refused_if_the_data_goes_elsewhere_only_at_a_shutdown() {
    let dir = tempfile::tempdir().expect("a directory");
    let start = r#"[ -f ../saved ] || rm -f ../marker-*; trap "touch ../saved" TERM"#;
    let (code, said) = wipe_registers(dir.path(), start);
    assert!(code == 254 && said.contains("still returned a key"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn verdict_is_unknown_if_the_store_does_not_start_on_emptied_directories() {
    let dir = tempfile::tempdir().expect("a directory");
    let start = "mkdir $TARGET_DIR/once-$NODE_NAME";
    let (code, said) = wipe_registers(dir.path(), start);
    assert!(code == 2 && said.contains("cannot prove that wipe would affect"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn partition_of_nodes_that_exchange_no_packets_is_explained() {
    let dir = tempfile::tempdir().expect("a directory");
    let flags = "--time-limit 4s --nemesis partition --fault-every 1s";
    let (code, said) = campaign_with(dir.path(), REGISTERS, flags);
    assert!(
        code == 2 && said.contains("matched no packet") && !said.contains("another seed"),
        "{said}"
    );
}

#[test]
#[ignore = "needs a kernel network"]
fn store_with_only_get_and_put_is_valid_as_a_register() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = REGISTERS.replace("BEGIN", "true");
    let (code, said) = campaign_with(dir.path(), &target, COMMANDS);
    assert!(code == 0 && said.contains("VALID: register workload"), "{said}");
    assert!(!said.contains("restarted"), "{said}");
}

#[test]
#[ignore = "needs a kernel network; slow: runs a live campaign"]
fn register_that_a_command_makes_forget_is_invalid() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = REGISTERS.replace("BEGIN", "rm -f ../register-*");
    let (code, said) = campaign_with(dir.path(), &target, COMMANDS);
    assert!(code == 1 && said.contains("not linearizable"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn failed_command_is_healed_and_makes_the_verdict_unknown() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = REGISTERS.replace("BEGIN", "echo no-such-table; exit 3");
    let (code, said) = campaign_with(dir.path(), &target, COMMANDS);
    assert!(code == 2 && said.contains("no-such-table"), "{said}");
    assert!(dir.path().join("healed").exists());
}

#[test]
#[ignore = "needs a kernel network"]
fn failed_heal_makes_the_verdict_unknown_even_if_its_repetition_succeeds() {
    let dir = tempfile::tempdir().expect("a directory");
    let heal = r#"[ -f tried ] || { touch tried; printf "\033[2J ##[error]"; exit 3; }"#;
    let target = REGISTERS.replace("BEGIN", "true").replace("touch $TARGET_DIR/healed", heal);
    let (code, said) = campaign_with(dir.path(), &target, COMMANDS);
    assert!(code == 2 && said.contains("the nemesis failed"), "{said}");
    assert!(!said.contains('\u{1b}') && !said.contains("##["), "{said:?}");
}

#[test]
#[ignore = "needs a user namespace"]
fn error_without_user_namespaces_names_the_remedy() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("toy.toml"), REGISTERS).expect("a file");
    // A user without a mapping cannot create another user namespace.
    let mut command = Command::new("unshare");
    command.args(["--user", env!("CARGO_BIN_EXE_cartwheel")]);
    command.args(["campaign", "--target", "toy.toml"]).current_dir(&dir);
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(254), "{said}");
    assert!(said.contains("sysctl kernel.apparmor_restrict_unprivileged_userns=0"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn broken_adapter_is_refused_before_the_workload() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", ":").replace(r#"'{"type":"ok"}'"#, "done");
    let (code, said) = campaign(dir.path(), &target);
    assert!(code == 254 && said.contains("with 'done'"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn adapter_that_breaks_the_protocol_later_is_named_in_every_report() {
    let dir = tempfile::tempdir().expect("a directory");
    let once = "case $key in register-*) mkdir once && echo hello;; esac; case $request in";
    let target = REGISTERS.replace("case $request in", once);
    let flags = "--time-limit 2s --nemesis none";
    let (code, said) = campaign_with(dir.path(), &target, flags);
    assert!(code == 2 && said.contains("broke the line protocol"), "{said}");

    for name in ["summary.md", "junit.xml", "report.html", "results.json", "history.jsonl"] {
        let report = fs::read_to_string(dir.path().join("store/latest").join(name)).expect(name);
        assert!(report.contains("answers may be mismatched"), "{name}");
    }
    let page = fs::read_to_string(dir.path().join("store/latest/report.html")).expect("a page");
    assert!(said.contains("restarted 1 adapter") && page.contains("restarted 1 adapter"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn store_that_does_not_start_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", "touch $TARGET_DIR/pids; exit 3");
    let (code, said) = campaign(dir.path(), &target);
    assert!(code == 254 && said.contains("toy did not start"), "{said}");
}

#[test]
#[ignore = "needs a kernel network"]
fn commands_run_as_the_user_or_the_error_says_why_not() {
    for (user, mode, as_root, otherwise) in [
        ("nobody", 0o755, "running as nobody", "needs root"),
        ("nobody", 0o700, "choose a --store", "needs root"),
        ("no-such-user", 0o755, "must be an account", "must be an account"),
    ] {
        // Unlike `TMPDIR`, this directory is open to every user.
        let dir = tempfile::tempdir_in("/tmp").expect("a directory");
        fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).expect("permissions");
        fs::write(dir.path().join("pids"), "").expect("a file");
        let is_root = fs::metadata(&dir).expect("an owner").uid() == 0;
        let target = TARGET.replace("RESTART", "touch data; echo running as $(id -un); exit 3");
        let target = format!("user = '{user}'{target}");
        let (code, said) = campaign(dir.path(), &target);
        assert!(code == 254 && said.contains(if is_root { as_root } else { otherwise }), "{said}");
    }
}

#[test]
#[ignore = "needs setpriv"]
fn daemon_in_a_container_sees_no_web_proxy_and_gets_signals() {
    let dir = tempfile::tempdir_in("/tmp").expect("a directory");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).expect("permissions");
    let prepare = "setsid sleep 600 & echo $! >$TARGET_DIR/pid; echo proxy ${http_proxy-unset}";
    let target = format!("user = 'nobody'\nprepare = '{prepare}; exit 3'{REGISTERS}");
    fs::write(dir.path().join("toy.toml"), target).expect("a file");
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace"]);
    command.arg(env!("CARGO_BIN_EXE_cartwheel"));
    command.args(["campaign", "--target", "toy.toml"]).current_dir(&dir);
    let output = command.env("http_proxy", "http://127.0.0.1:9").output().expect("it runs");

    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("proxy unset"), "{said}");
    let pid = fs::read_to_string(dir.path().join("pid")).expect("the daemon has started");
    assert!(!Path::new(&format!("/proc/{}/net/dev", pid.trim())).exists(), "{pid} is left");
}
