//! Faults as text and as JSON, and the table of nemeses.

use std::collections::BTreeSet;

use cartwheel_checker::writable::is_known_fault;

use crate::{
    fault::{
        Connections, Corrupt, Corruption, Fault, Join, Kill, Link, NEMESES, Nemesis, NodeNumber,
        Partition, Reap, Shape, Slow, ZoneDestroy, ZoneNumber,
    },
    schedule::{Planned, Schedule, ScheduleParams},
};

/// Serializes a fault to JSON, and asserts that it round-trips.
fn json(fault: &Fault) -> String {
    let text = serde_json::to_string(fault).expect("json");
    assert_eq!(serde_json::from_str::<Fault>(&text).expect("fault"), *fault);
    text
}

#[test]
fn faults_are_written_with_the_nodes_names() {
    let kill = Kill { node: NodeNumber(1) }.into();
    assert_eq!(json(&kill), r#"{"kind":"kill","node":"n2"}"#);
    let links = vec![Link { from: NodeNumber(0), to: NodeNumber(2) }];
    let shape = Shape::OneWay;
    let connections = Connections::Stall;
    let partition = Fault::from(Partition { shape, connections, cut: links.clone() });
    assert_eq!(partition.to_string(), "partition one-way n1→n3");
    let how = r#""shape":"one-way","connections":"stall""#;
    assert_eq!(json(&partition), format!(r#"{{"kind":"partition",{how},"cut":[["n1","n3"]]}}"#));
    let join = Join { node: NodeNumber(5), zone: ZoneNumber(0) }.into();
    assert_eq!(json(&join), r#"{"kind":"join","node":"n6","zone":"z1"}"#);
    let destroy = ZoneDestroy { zone: ZoneNumber(2), nodes: vec![NodeNumber(2)], cut: Vec::new() };
    assert_eq!(Fault::from(destroy).to_string(), "zone-destroy z3 n3");
    let corruption = Corruption::Flip { at_ppm: vec![5, 900_000], bit: 3 };
    let corrupt = Fault::from(Corrupt { node: NodeNumber(0), corruption });
    assert_eq!(corrupt.to_string(), "corrupt n1 flip 2 bits");
    let corruption = r#"{"how":"flip","at_ppm":[5,900000],"bit":3}"#;
    assert_eq!(
        json(&corrupt),
        format!(r#"{{"kind":"corrupt","node":"n1","corruption":{corruption}}}"#)
    );
    let nodes = vec![NodeNumber(1), NodeNumber(0)];
    let reap = Fault::from(Reap { nodes, older_than_s: 20 });
    assert_eq!(reap.to_string(), "reap older than 20 s n2 n1");
    assert_eq!(json(&reap), r#"{"kind":"reap","nodes":["n2","n1"],"older_than_s":20}"#);
    let slow = Fault::from(Slow { delay_ms: 30, bytes_per_s: Some(9), links });
    assert_eq!(slow.to_string(), "slow 30 ms 9 bytes/s n1→n3");
    let text = r#"{"kind":"slow","delay_ms":30,"bytes_per_s":9,"links":[["n1","n3"]]}"#;
    assert_eq!(json(&slow), text);
}

#[test]
fn a_fault_that_names_no_node_is_refused() {
    for bad in [
        r#"{"kind":"kill","node":"n0"}"#,
        r#"{"kind":"kill","node":"2"}"#,
        r#"{"kind":"kill"}"#,
        r#"{"kind":"kill","node":"n1","for":3}"#,
        r#"{"kind":"melt","node":"n1"}"#,
        r#"{"kind":"join","node":"n1","zone":"n1"}"#,
        r#"{"kind":"wipe","node":"n1","way":"hope"}"#,
    ] {
        assert!(serde_json::from_str::<Fault>(bad).is_err(), "{bad}");
    }
}

#[test]
fn nemesis_names_are_unique_and_parse() {
    let names: BTreeSet<_> = NEMESES.iter().map(|nemesis| nemesis.name).collect();
    assert_eq!(names.len(), NEMESES.len());
    for nemesis in NEMESES {
        assert_eq!(nemesis.name.parse::<&Nemesis>(), Ok(*nemesis));
    }
    let unknown = "flood".parse::<&Nemesis>().expect_err("there is none");
    assert!(unknown.contains("expected one of kill, pause, partition"), "{unknown}");
}

#[test]
fn a_downgrade_follows_when_the_upgrade_has_had_time_for_all_nodes() {
    let params = ScheduleParams {
        nemeses: vec![Nemesis::KILL, Nemesis::UPGRADE],
        ..ScheduleParams::default()
    };
    for seed in 0..20 {
        let faults = Schedule::generate(seed, &params).faults;
        let is = |planned: &Planned, event| planned.fault.events().begin == event;
        let back = faults.iter().position(|planned| is(planned, "start-downgrade"));
        let before = &faults[..back.expect("a downgrade")];
        let upgrades = before.iter().filter(|planned| is(planned, "start-upgrade"));
        assert!(upgrades.map(|planned| planned.for_ms).sum::<u64>() >= 7_500, "seed {seed}");
    }
}

/// Uses generated schedules, so that a new nemesis is covered automatically.
#[test]
fn the_checker_knows_the_events_of_every_nemesis() {
    for nemesis in NEMESES {
        let nemeses = vec![*nemesis];
        let time_limit_ms = 120_000;
        let fault_every_ms = 1_500;
        let params = ScheduleParams {
            nodes: 6,
            zones: 3,
            time_limit_ms,
            nemeses,
            fault_every_ms,
            ..ScheduleParams::default()
        };
        let schedules = (0..20).map(|seed| Schedule::generate(seed, &params));
        let faults: Vec<_> = schedules.flat_map(|schedule| schedule.faults).collect();
        assert!(!faults.is_empty(), "no seed draws {}", nemesis.name);
        for planned in faults {
            let events = planned.fault.events();
            let is_known = is_known_fault(events.begin, events.end);
            assert!(
                is_known,
                "checker/src/checkers/writable/faults.rs lacks {}, {}",
                events.begin, events.end
            );
        }
    }
}
