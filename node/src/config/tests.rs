//! Options as they are read, refused, defaulted and written.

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
        ("shards = 0", "shards is 0; allowed is 1 to 64"),
        ("shards = 70000", "shards is 70000; allowed is 1 to 64"),
        ("shards = \"many\"", "shards is \"many\"; allowed is 1 to 64"),
        ("tree_depth = -1", "tree_depth is -1; allowed is 0 to 3"),
        ("drain_ms = 1.5", "drain_ms is 1.5; allowed is 0 to 600000"),
        ("clock_offset_ms = \"x\"", "clock_offset_ms is \"x\"; allowed is a whole number"),
        ("join = 1", "join is 1; allowed is true or false"),
        ("data = 1", "data is 1; allowed is text"),
        ("zone = \"\"", "zone is \"\"; allowed is text of 1 to 64 bytes"),
        ("seed = \"a:1\"", "seed is \"a:1\"; allowed is a list of HOST:PORT that can be dialled"),
        ("seed = [\"n1\"]", "seed is [\"n1\"]; allowed is a list of HOST:PORT that can be dialled"),
        ("engine = \"paper\"", "engine is \"paper\"; allowed is sled or fjall or memory"),
        (
            "listen = \"nowhere\"",
            "listen is \"nowhere\"; allowed is an IP address and a port, such as 127.0.0.1:7400",
        ),
    ] {
        assert_eq!(refused(text), message);
    }
}

#[test]
fn an_unknown_option_is_named_with_its_value_and_the_known_ones() {
    let message = refused("sharts = 3");
    assert!(message.starts_with("there is no option sharts (its value is 3); allowed are data, "));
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
    assert_eq!(default("reap_older_than_s").as_deref(), Some("86400"));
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
    let text = toml::to_string(&config).expect("a configuration is TOML");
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
    std::fs::write(&file, "shards = 3\ndrain_ms = 7\n").expect("a file");
    let mut flags = Flags::default();
    flags.add("shards", "5").expect("it is allowed");
    let config = NodeConfig::from_layers(Some(&file), flags).expect("both are in order");
    assert_eq!((config.shards, config.drain_ms), (5, 7));
}

#[test]
fn flags_are_read_by_the_kind_of_their_option() {
    let mut flags = Flags::default();
    for (name, text) in [
        ("name", "12"),
        ("clock-offset-ms", "-5"),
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
        ("name", "n1", "name is given twice, the second time as n1; allowed is once"),
        ("shards", "many", "shards is \"many\"; allowed is 1 to 64"),
        ("sharts", "3", "there is no option sharts (its value is 3); allowed are data, "),
    ] {
        let error = flags.add(name, text).expect_err("it is refused").to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn a_mutant_needs_a_build_that_has_them() {
    assert!(refused("mutant = \"nonsense\"").contains("counter-per-key"));
    assert_eq!(parse("mutant = \"expire-hints\"").is_ok(), cartwheel_protocol::rules::HAS_MUTANTS);
}
