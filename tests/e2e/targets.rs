//! `campaign --target` on a toy store, whose nodes share a directory with a file for each cart.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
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

/// Runs a campaign with kills. Returns its exit code and output, or `None` without namespaces.
fn campaign(dir: &Path, target: &str) -> Option<(i32, String)> {
    let file = dir.join("toy.toml").display().to_string();
    fs::write(&file, target).expect("a file");
    let store = dir.join("store").display().to_string();
    let flags = "campaign --seed 1 --time-limit 5s --nemesis kill --fault-every 1s --rate 100 \
                 --concurrency 3 --carts 3 --add-fraction 0.8";
    let mut arguments: Vec<_> = flags.split(' ').collect();
    arguments.extend(["--target", &file, "--store", &store]);
    let (code, said) = cartwheel(&arguments);
    if code == 254 && (said.contains("error: --target: ") || said.contains("not on PATH")) {
        let (_, reason) = said.split_once("error: ").expect("a refusal has a reason");
        // libtest shows nothing that a passing test prints.
        writeln!(std::io::stderr(), "skipped: {reason}").expect("standard error is writable");
        return None;
    }
    for pid in fs::read_to_string(dir.join("pids")).expect(&said).lines() {
        // A zombie has no namespace.
        assert!(!Path::new(&format!("/proc/{pid}/ns/net")).exists(), "{pid} is left");
    }
    Some((code, said))
}

#[test]
fn durable_store_is_valid_in_what_can_be_judged() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some((code, said)) = campaign(dir.path(), &TARGET.replace("RESTART", ":")) else { return };
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("3 nodes of toy") && said.contains("not judged"), "{said}");
    assert_eq!(said.matches('✓').count(), 4, "{said}");
    assert!(dir.path().join("store/latest/nodes/n2-up.txt").exists());
}

#[test]
fn store_that_forgets_on_restart_is_invalid() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", "rm -f ../carts/cart-? ../carts/cart-??");
    let Some((code, said)) = campaign(dir.path(), &target) else { return };
    assert!(code == 1 && said.contains("were lost"), "{said}");
}

#[test]
fn broken_adapter_is_refused_before_the_workload() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", ":").replace(r#"'{"type":"ok"}'"#, "done");
    let Some((code, said)) = campaign(dir.path(), &target) else { return };
    assert!(code == 254 && said.contains("with 'done'"), "{said}");
}

#[test]
fn store_that_does_not_start_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = TARGET.replace("RESTART", "touch $TARGET_DIR/pids; exit 3");
    let Some((code, said)) = campaign(dir.path(), &target) else { return };
    assert!(code == 254 && said.contains("toy did not start"), "{said}");
}

#[test]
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
        let Some((code, said)) = campaign(dir.path(), &target) else { return };
        assert!(code == 254 && said.contains(if is_root { as_root } else { otherwise }), "{said}");
    }
}
