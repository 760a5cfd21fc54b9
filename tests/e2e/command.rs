//! Arguments of the command: what it says to bad ones, and its exit codes.

use std::{net::TcpListener, time::Duration};

use assert_cmd::Command;

use crate::reference::{Help, all_help};

/// Runs the command. Returns its exit code and its output.
pub(crate) fn cartwheel(arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    command.args(arguments);
    // Even a campaign that is refused removes the link `latest` from its store.
    let store = tempfile::tempdir().expect("a directory");
    let has_store = arguments.contains(&"--store") || arguments.contains(&"--shrink");
    if arguments.first() == Some(&"campaign") && !has_store {
        command.arg("--store").arg(store.path());
    }

    finish(&mut command, Duration::from_secs(120))
}

/// Runs a command to its end. Returns its exit code and its output.
pub(crate) fn finish(command: &mut Command, timeout: Duration) -> (i32, String) {
    let output = command.timeout(timeout).output().expect("it runs");
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    let code = output.status.code();
    let code = code.unwrap_or_else(|| panic!("{command:?}: {}; it said:\n{said}", output.status));
    (code, said)
}

#[test]
fn bad_arguments_exit_254_and_name_what_is_allowed() {
    let cases: &[(&[&str], &str)] = &[
        (&["nonsense"], "nonsense"),
        (&["campaign", "--nodes", "0"], "1..=200"),
        (&["verify", "--refactor"], "run 'cargo verify'"),
        (&["campaign", "--workload", "tea"], "lww-cart"),
        (&["campaign", "--nemesis", "flood"], "partition"),
        (&["campaign", "--node-option", "sharts=1"], "node option sharts=1: unknown option"),
        (&["campaign", "--node-option", "shards=0"], "0 for shards: expected 1 to 64"),
        (&["campaign", "--node-option", "listen=[::1]:1"], "set for each node"),
        (&["campaign", "--seed", "1", "--node-option", "engine=memory"], "cannot restart"),
        (&["dev", "--node-option", "sharts=1"], "did you mean 'shards'?"),
        (&["bench", "--node-option", "sharts=1"], "did you mean 'shards'?"),
        (&["check", "history.jsonl", "--checker", "tea"], "set-full"),
        (&["status", "--node", "n1"], "expected HOST:PORT"),
        (&["init", "--node", "a:1,b:2"], "exactly one node"),
        (&["init", "--partitions", "1000"], "expected a power of two from 1 to 65536"),
        (&["init", "--expect", "0"], "1..=1024"),
        (&["dev", "--port", "65001"], "0..=65000"),
        (&["serve", "--data", "x", "--shards", "0"], "0 for shards"),
        (&["serve", "--data", "x", "--engine", "paper"], "engine"),
        (&["serve", "--option", "sharts=1"], "did you mean 'shards'?"),
        (&["serve", "--option", "suspect-after=1"], "1 for suspect_after: expected 2 to 1000"),
        (&["serve", "--option", "suspect_after"], "expected NAME=VALUE"),
        (&["serve", "--shards", "1", "--option", "shards=2"], "shards is given twice"),
    ];
    for (arguments, word) in cases {
        let (code, said) = cartwheel(arguments);
        assert_eq!(code, 254, "{arguments:?} said:\n{said}");
        assert!(said.contains(word), "{arguments:?} does not name {word}:\n{said}");
    }
}

#[test]
fn mistyped_names_get_a_suggestion() {
    let cases: &[(&[&str], &str)] = &[
        (&["campain"], "campaign"),
        (&["cart", "shwo", "ann"], "show"),
        (&["campaign", "--time-limt", "1s"], "--time-limit"),
        (&["campaign", "--on", "simulater"], "simulator"),
        (&["campaign", "--nemesis", "kill,partiton"], "partition"),
        (&["campaign", "--workload", "lww-carts"], "lww-cart"),
        (&["campaign", "--mutant", "expire-hint"], "expire-hints"),
        (&["bench", "--during", "paus"], "pause"),
        (&["check", "history.jsonl", "--checker", "set-ful"], "set-full"),
        (&["serve", "--option", "gossip-every-ms=500"], "gossip_every"),
    ];
    for (arguments, name) in cases {
        let (code, said) = cartwheel(arguments);
        let suggestion = format!("did you mean '{name}'?");
        assert!(code == 254 && said.contains(&suggestion), "{arguments:?}: {code}: {said}");
    }
}

#[test]
fn missing_files_are_one_line_and_exit_254() {
    let dir = tempfile::tempdir().expect("a directory");
    let missing = dir.path().join("missing").display().to_string();
    let backup = dir.path().join("backup").display().to_string();
    let cases: &[&[&str]] = &[
        &["check"],
        &["restore"],
        &["backup", "verify"],
        &["backup", "--to", &backup, "--from-stores"],
        &["put", "key", "--file"],
        &["simulate", "--replay"],
        &["campaign", "--store", &backup, "--schedule"],
        &["serve", "--config"],
        &["status", "--tls"],
    ];
    for arguments in cases {
        let (code, said) = cartwheel(&[*arguments, &[&missing]].concat());
        let is_one_line = said.lines().count() == 1 && said.contains(&missing);
        assert!(code == 254 && is_one_line, "{arguments:?}: {code}: {said}");
    }
}

#[test]
fn help_lists_commands_in_three_groups_and_each_has_examples() {
    let all = all_help();
    let (code, said) = cartwheel(&["--help"]);
    assert_eq!((code, &said), (0, &all[0].text));
    for group in ["\nTest:\n  campaign ", "\nUse:\n  dev ", "\nOperate:\n  serve "] {
        assert!(said.contains(group), "{said}");
    }
    assert!(!said.contains("  format "), "{said}");
    for Help { path, text } in all.iter().filter(|help| help.path.len() == 1) {
        assert!(text.contains("Example"), "{path:?} has no examples:\n{text}");
    }
    assert_eq!(cartwheel(&["--version"]).0, 0);
}

#[test]
fn short_help_fits_on_one_screen() {
    for Help { path, .. } in all_help() {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        let help = command.args(&path).arg("-h").env("COLUMNS", "100").assert().success();
        let lines = String::from_utf8_lossy(&help.get_output().stdout).lines().count();
        assert!(lines <= 40, "{path:?} -h has {lines} lines");
    }
}

#[test]
fn completions_include_the_flags_of_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, script) = cartwheel(&["completions", shell]);
        assert!(code == 0 && script.contains("single-faults"), "{shell}: {script}");
    }
}

#[test]
fn closed_pipe_does_not_change_the_exit_code() {
    for (line, code) in [
        ("--help", 0),
        ("completions bash", 0),
        ("serve --list-options", 0),
        ("model list", 0),
        ("model check lww-loses-a-write", 1),
        ("model check owners-crash --max-states 100", 2),
        ("simulate --time-limit 0s", 2),
        ("model check no-such-preset", 254),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        command.args(line.split(' ')).stderr(writer.try_clone().expect("a pipe")).stdout(writer);
        assert_eq!(command.status().expect("it runs").code(), Some(code), "{line}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn lost_output_is_never_a_success() {
    for (line, code) in [
        ("--help", 255),
        ("serve --list-options", 255),
        ("check checker/tests/data/lost-ok.jsonl", 255),
        ("check checker/tests/data/lost-ok.jsonl --json", 255),
        ("check checker/tests/data/lost-bad.jsonl", 1),
    ] {
        let full = std::fs::File::create("/dev/full").expect("a device");
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        let output = command.args(line.split(' ')).stdout(full).output().expect("it runs");
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }
}

#[test]
fn no_flag_names_a_unit_and_every_duration_or_size_needs_one() {
    let mut checked = 0;
    for Help { path, text } in all_help() {
        let flags = text.lines().map(str::trim_start).filter(|line| line.starts_with("--"));
        for line in flags {
            let mut words = line.split(' ');
            let flag = words.next().expect("a flag");
            let units = ["-ms", "-s", "-mib", "-bytes", "-days"];
            assert!(!units.iter().any(|unit| flag.ends_with(unit)), "{path:?} {flag}");
            if let Some("<DURATION>" | "<SIZE>") = words.next() {
                let arguments = path.iter().map(String::as_str).chain([flag, "30"]);
                let (code, said) = cartwheel(&arguments.collect::<Vec<_>>());
                assert!(code == 254 && said.contains("such as"), "{path:?} {flag}: {said}");
                checked += 1;
            }
        }
    }
    assert!(checked > 30, "only {checked} flags were found");
}

#[cfg(not(feature = "mutants"))]
#[test]
fn a_build_without_mutants_says_how_to_get_them() {
    let cases: &[&[&str]] = &[
        &["campaign", "--mutant", "ack-before-sync"],
        &["model", "check", "--mutant", "ack-before-sync"],
        &["serve", "--data", "x", "--mutant", "ack-before-sync"],
    ];
    for arguments in cases {
        let (code, said) = cartwheel(arguments);
        assert_eq!(code, 254, "{arguments:?} said:\n{said}");
        let how = "this build has no mutants; run cargo run --features mutants -- …";
        assert!(said.contains(how), "{arguments:?} said:\n{said}");
    }
}

#[test]
fn name_of_both_a_file_and_a_built_in_preset_or_subject_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let model = |subcommand, name| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        command.args(["model", subcommand, name]).current_dir(&dir);
        finish(&mut command, Duration::from_secs(120))
    };
    for (subcommand, name) in [("show", "hints"), ("explore", "hints"), ("check", "fault-pairs")] {
        std::fs::write(dir.path().join(name), "why: Mine.\nclient: put at n1\n").expect("a file");
        let (code, said) = model(subcommand, name);
        assert!(code == 254 && said.contains(&format!("write ./{name}")), "{said}");
    }
    assert!(model("show", "./hints").1.contains("why: Mine."));

    std::fs::create_dir(dir.path().join("siblings")).expect("a directory");
    assert_eq!(model("show", "siblings").0, 0);
}

#[test]
fn a_store_is_formatted_once_and_never_over_something_else() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("n1");
    let data = data.to_str().expect("a path in UTF-8");
    let (code, said) = cartwheel(&["format", "--data", data, "--name", "n1"]);
    assert!(code == 0 && said.contains("the store of n1"), "{said}");
    let (code, said) = cartwheel(&["format", "--data", data, "--name", "n2"]);
    assert!(code != 0 && said.contains("nothing was changed"), "{said}");
    let (_, before) = cartwheel(&["format", "--data", data, "--name", "n2"]);
    assert!(before.contains("n1"), "the store is still n1's: {before}");
}

#[test]
fn a_store_that_was_never_formatted_is_not_served() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("empty");
    let (code, said) = cartwheel(&["serve", "--data", data.to_str().expect("a path")]);
    assert!(code != 0 && said.contains("cartwheel format"), "{said}");
}

#[test]
fn a_taken_port_is_named_with_the_flag_to_use_instead() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("n1");
    let data = data.to_str().expect("a path in UTF-8");
    let serve = ["serve", "--data", data, "--name", "n1"];
    let free = "127.0.0.1:0";
    for (flag, flags) in [
        ("--listen", ["--listen", &address, "--http", free]),
        ("--http", ["--listen", free, "--http", &address]),
    ] {
        let (code, said) = cartwheel(&[&serve[..], &flags].concat());
        assert_eq!(code, 254, "{flag} said:\n{said}");
        let names = format!("cannot listen on {address}");
        let instead = format!("choose another address or port with {flag} HOST:PORT");
        assert!(said.contains(&names) && said.contains(&instead), "{flag} said:\n{said}");
    }
}

#[test]
fn serve_shows_what_an_operator_sets_and_lists_the_rest() {
    let (code, help) = cartwheel(&["serve", "--help"]);
    assert_eq!(code, 0, "{help}");
    assert!(help.contains("--listen") && help.contains(" 127.0.0.1:7400]"), "{help}");
    let (code, list) = cartwheel(&["serve", "--list-options"]);
    assert_eq!(code, 0, "{list}");
    assert!(!help.contains("--suspect-after"), "{help}");
    let line = list.lines().find(|line| line.starts_with("suspect_after ")).expect(&list);
    for word in [" 10 ", "heartbeat", "2 to 1000"] {
        assert!(line.contains(word), "{word} is missing in: {line}");
    }
    let line = list.lines().find(|line| line.starts_with("clock_entries ")).expect(&list);
    assert!(line.contains("For tests only"), "{line}");
    // Its flag goes on working, as an option and a field of the file do.
    let (code, said) = cartwheel(&["serve", "--suspect-after", "1"]);
    assert!(code == 254 && said.contains("1 for suspect_after: expected 2 to 1000"), "{said}");
}

#[test]
fn a_bad_field_of_a_configuration_file_is_named_with_its_value_and_what_is_allowed() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    let config = file.to_str().expect("a path in UTF-8");
    for (text, flags, words) in [
        ("shards = 0", &[][..], &["0 for shards: expected 1 to 64"][..]),
        ("shards = \"many\"", &[], &["\"many\" for shards: expected 1 to 64"]),
        ("engine = \"paper\"", &[], &["\"paper\" for engine", "sled", "memory"]),
        (
            "listen = \"nowhere\"",
            &[],
            &["\"nowhere\" for listen: expected an IP address and a port"],
        ),
        ("sharts = 1", &[], &["unknown option 'sharts'; did you mean 'shards'?"]),
        ("drain = 500", &[], &["500 for drain", "such as 500ms"]),
        ("shards = ", &[], &["node.toml", "line 2"]),
        // A flag goes over the file and is judged the same; the file's sound fields stay.
        ("shards = 2", &["--shards", "65"], &["65 for shards: expected 1 to 64"]),
        ("shards = 65", &["--io-threads", "1"], &["65 for shards: expected 1 to 64"]),
    ] {
        std::fs::write(&file, format!("data = \"x\"\n{text}\n")).expect("a file");
        let (code, said) = cartwheel(&[&["serve", "--config", config], flags].concat());
        assert_eq!(code, 254, "{text} said:\n{said}");
        for word in words {
            assert!(said.contains(word), "{text} does not say {word}:\n{said}");
        }
    }
    let (code, said) = cartwheel(&["serve", "--config", "/nowhere/node.toml"]);
    assert!(code == 254 && said.contains("/nowhere/node.toml"), "{said}");
}

#[test]
fn a_corrupt_history_is_unknown_and_its_line_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let history = dir.path().join("history.jsonl");
    let good = r#"{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":["c",null]}"#;
    std::fs::write(&history, format!("{good}\n{}\n", &good[..40])).expect("a file");
    let (code, said) = cartwheel(&["check", history.to_str().expect("a path in UTF-8")]);
    assert!(code == 2 && said.contains("line 2"), "{said}");
}

#[test]
fn salvage_names_a_set_aside_store_that_it_was_not_given() {
    let dir = tempfile::tempdir().expect("a directory");
    let [to, data, aside] =
        ["backup", "n1", "n1/set-aside-1"].map(|name| dir.path().join(name).display().to_string());
    std::fs::create_dir_all(&aside).expect("a directory");
    let warns = |stores: &[&str]| {
        let (_, said) = cartwheel(&[&["backup", "--to", &to, "--from-stores"], stores].concat());
        said.contains(&format!("{aside} is an older store"))
    };
    assert!(warns(&[&data]));
    assert!(!warns(&[&data, &aside]));
}

#[test]
fn a_register_history_that_fails_only_by_a_convention_names_it() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a path in UTF-8");
    let check = |operations: &[(&str, &str)]| {
        let events = operations.iter().flat_map(|(f, value)| {
            ["invoke", "ok"]
                .map(|kind| format!("{{:process 0 :type :{kind} :f :{f} :value {value}}}\n"))
        });
        std::fs::write(path, events.collect::<String>()).expect("a history");
        let (code, said) = cartwheel(&["check", path, "--checker", "cas-register"]);
        assert_eq!(code, 1, "{said}");
        said.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert!(check(&[("write", "1"), ("read", "nil"), ("read", "1")]).contains("Knossos"));
    assert!(check(&[("read", "0"), ("write", "1")]).contains("--initial 0"));
    assert!(check(&[("cas", r#"["a" "b"]"#), ("read", r#""b""#)]).contains(r#"--initial '"a"'"#));

    let with_another_violation = [
        &[("write", "1"), ("read", "7")][..],
        &[("write", "1"), ("read", "nil"), ("read", "7")],
        &[("read", "0"), ("write", "1"), ("read", "0")],
    ];
    for operations in with_another_violation {
        let said = check(operations);
        assert!(!said.contains("convention"), "{said}");
    }
}
