//! Isolation from the user's environment. Tests start many processes, some through the harness or a
//! shell, so the variables are removed once, before any test runs.

use std::{env, ffi::OsString, process::Command};

ctor::declarative::ctor! {
    #[ctor(unsafe)]
    fn remove_variables() {
        for name in inherited() {
            // SAFETY: no other thread exists before `main`.
            unsafe { env::remove_var(name) };
        }
    }
}

/// Returns the variables that would point a child to the user's cluster or repository.
fn inherited() -> Vec<OsString> {
    let names = env::vars_os().map(|(name, _)| name).filter(|name| {
        let name = name.to_string_lossy();
        // The tests themselves read `CARTWHEEL_FUZZ`.
        name.starts_with("GIT_") || (name.starts_with("CARTWHEEL_") && name != "CARTWHEEL_FUZZ")
    });
    names.collect()
}

#[test]
fn variables_of_the_user_are_removed() {
    assert_eq!(inherited(), [""; 0]);
    if env::var_os("IS_RERUN").is_none() {
        let mut test = Command::new(env::current_exe().expect("this test's program"));
        test.envs(["IS_RERUN", "GIT_DIR", "CARTWHEEL_NODE"].map(|name| (name, "set")));
        let output = test.arg("variables_of_the_user").output().expect("it runs");
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    }
}
