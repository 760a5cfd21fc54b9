//! Tests of option parsing, validation, defaults and serialization.

use std::net::SocketAddr;

use super::*;
use crate::engine::EngineKind;

fn parse(text: &str) -> Result<NodeConfig, ConfigError> {
    NodeConfig::from_table(text.parse().expect("the text is TOML"))
}

fn refused(text: &str) -> String {
    parse(text).expect_err("the text is refused").to_string()
}

#[test]
fn invalid_value_error_names_option_and_allowed_values() {
    for (text, message) in [
        ("shards = 0", "invalid value 0 for shards: expected 1 to 64"),
        ("shards = 70000", "invalid value 70000 for shards: expected 1 to 64"),
        ("shards = \"many\"", "invalid value \"many\" for shards: expected 1 to 64"),
        ("tree_depth = -1", "invalid value -1 for tree_depth: expected 0 to 3"),
        ("join = 1", "invalid value 1 for join: expected true or false"),
        ("data = 1", "invalid value 1 for data: expected text"),
        ("zone = \"\"", "invalid value \"\" for zone: expected text of 1 to 64 bytes"),
        (
            "seed = \"a:1\"",
            "invalid value \"a:1\" for seed: expected a list of HOST:PORT addresses",
        ),
        (
            "seed = [\"n1\"]",
            "invalid value [\"n1\"] for seed: expected a list of HOST:PORT addresses",
        ),
        (
            "engine = \"paper\"",
            "invalid value \"paper\" for engine: expected sled or fjall or memory",
        ),
        (
            "listen = \"nowhere\"",
            "invalid value \"nowhere\" for listen: expected an IP address and a port, such as \
             127.0.0.1:7400",
        ),
    ] {
        assert_eq!(refused(text), message);
    }
}

#[test]
fn http_port_cannot_be_advertised() {
    let error = refused("http = '127.0.0.1:7480'\nadvertise = '127.0.0.1:7480'");
    assert!(error.contains("leads to --listen"), "{error}");
}

#[test]
fn unknown_option_gets_a_suggestion() {
    assert_eq!(refused("sharts = 3"), "unknown option 'sharts'; did you mean 'shards'?");
    assert_eq!(refused("memory_mib = 3"), "unknown option 'memory_mib'; did you mean 'memory'?");
    assert!(refused("colour = 3").contains("--list-options"));
}

#[test]
fn durations_and_sizes_are_converted_to_the_unit_of_their_field() {
    let text = r#"
        drain = "2m"
        reap_every = "12h"
        memory = "2GiB"
        transfer_rate = "8MiB/s"
        background_min_speed = "25%"
    "#;
    let expected = NodeConfig {
        drain_ms: 120_000,
        reap_every_s: 43_200,
        memory_mib: 2_048,
        move_mib_per_s: 8,
        background_least_percent: 25,
        ..NodeConfig::default()
    };
    assert_eq!(parse(text).ok(), Some(expected));
}

#[test]
fn bare_numbers_and_inexact_amounts_are_refused_with_an_example() {
    for (text, expected) in [
        ("drain = 500", "a duration from 0s to 10m, such as 500ms"),
        ("drain = \"0\"", "such as 500ms"),
        ("drain = \"-1s\"", "from 0s to 10m"),
        ("drain = \"11m\"", "from 0s to 10m"),
        ("reap_every = \"1500ms\"", "in whole seconds"),
        ("memory = 512", "a size from 64MiB to 1TiB in whole MiB, such as 512MiB"),
    ] {
        let message = refused(text);
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn every_row_allows_its_own_default() {
    NodeConfig::default().check().expect("the defaults are allowed");
    assert_eq!(parse("").ok(), Some(NodeConfig::default()));
    let default = |name: &str| {
        let option = NodeOption::ALL.iter().find(|option| option.name == name);
        option.expect("there is such an option").default_value()
    };
    assert_eq!(default("listen").as_deref(), Some("127.0.0.1:7400"));
    assert_eq!(default("reap_every").as_deref(), Some("1d"));
    assert_eq!(default("reap_older_than").as_deref(), Some("1d"));
    for unset in ["data", "seed", "http", "mutant"] {
        assert_eq!(default(unset), None, "{unset}");
    }
}

#[test]
fn every_value_is_written_and_read_back() {
    let config = NodeConfig {
        data: "somewhere".into(),
        http: Some(SocketAddr::from(([127, 0, 0, 1], 7500))),
        engine: Some(EngineKind::Memory),
        clock_offset_ms: -40,
        ..NodeConfig::default()
    };
    let text = config.to_table().expect("a configuration is TOML").to_string();
    assert_eq!(parse(&text).ok(), Some(config));
    for kind in [EngineKind::Sled, EngineKind::Fjall, EngineKind::Memory] {
        let config = parse(&format!("engine = \"{kind}\"")).expect("it is allowed");
        assert_eq!(config.engine, Some(kind));
    }
}

#[test]
fn flags_replace_the_options_of_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    std::fs::write(&file, "shards = 3\ndrain = \"7ms\"\n").expect("a file");
    let mut flags = Flags::default();
    flags.add("shards", "5").expect("it is allowed");
    let config = NodeConfig::from_layers(Some(&file), flags).expect("both are in order");
    assert_eq!((config.shards, config.drain_ms), (5, 7));
}

#[test]
fn file_from_windows_is_read_and_a_binary_one_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    let read = |bytes: Vec<u8>| {
        std::fs::write(&file, bytes).expect("a file");
        NodeConfig::from_layers(Some(&file), Flags::default())
    };
    let text = "\u{feff}shards = 5\r\n\r\nzone = 'zürich'\r\n";
    for bytes in [text.into(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        let config = read(bytes).expect("it is text");
        assert_eq!((config.shards, config.zone.as_deref()), (5, Some("zürich")));
    }
    let error = read(b"zone = 'z\xfcrich'".into()).expect_err("it is Latin-1");
    assert!(error.to_string().contains("not text"), "{error}");
}

#[test]
fn only_a_flag_can_accept_a_loss_of_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    for name in ["accept_rollback", "discard_unusable_store"] {
        std::fs::write(&file, format!("{name} = true")).expect("a file");
        let error = NodeConfig::from_layers(Some(&file), Flags::default()).expect_err(name);
        assert!(error.to_string().contains("loss of acknowledged writes"), "{error}");

        std::fs::write(&file, format!("{name} = false")).expect("a file");
        let mut flags = Flags::default();
        flags.add(name, "true").expect("it is allowed");
        let config = NodeConfig::from_layers(Some(&file), flags).expect("a flag is allowed");
        assert!(config.accept_rollback || config.discard_unusable_store);
    }
}

#[test]
fn limits_too_low_for_a_healthy_cluster_are_refused() {
    assert!(refused("max_timeout = '1ms'").contains("from 2s to 10m"));
    assert!(refused("message_queue = 1").contains("expected 1000 to"));
}

#[test]
fn flags_are_read_by_the_kind_of_their_option() {
    let mut flags = Flags::default();
    for (name, text) in [
        ("name", "12"),
        ("clock-offset", "-5ms"),
        ("fallbacks", "off"),
        ("seed", "a:1"),
        ("seed", "b:2"),
        ("join", "true"),
    ] {
        flags.add(name, text).expect("it is allowed");
    }
    let config = NodeConfig::from_layers(None, flags.clone()).expect("it is allowed");
    assert_eq!((config.name.as_deref(), config.clock_offset_ms), (Some("12"), -5));
    assert!(config.join && !config.fallbacks);
    assert_eq!(config.seed, ["a:1", "b:2"]);
    for (name, text, message) in [
        ("name", "n1", "name is given twice, the second time as n1"),
        ("shards", "many", "invalid value \"many\" for shards: expected 1 to 64"),
        ("sharts", "3", "unknown option 'sharts'"),
    ] {
        let error = flags.add(name, text).expect_err("it is refused").to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn a_mutant_needs_a_build_that_has_them() {
    assert!(refused("mutant = \"nonsense\"").contains("counter-restarts-at-one"));
    assert_eq!(parse("mutant = \"expire-hints\"").is_ok(), HAS_MUTANTS);
    assert_eq!(parse("mutant = \"skip-fsync\"").is_ok(), HAS_MUTANTS);
}

/// The model and the simulator compare their settings with the same value.
#[test]
fn a_default_node_has_the_core_settings_that_are_verified() {
    let read_all_one_in = CoreConfig::NODE_READ_ALL_ONE_IN;
    let verified = CoreConfig { read_all_one_in, ..CoreConfig::new(ClusterId(1)) };
    let core = NodeConfig::default().core(ClusterId(1));
    // The shards divide the rate limit among them.
    assert_eq!(CoreConfig { move_bytes_per_s: verified.move_bytes_per_s, ..core }, verified);
}
