//! Tests that stories show only their evidence, on small histories with one client for each write.

use cartwheel_checker::Value;

use super::*;

/// A history under construction. Times are in milliseconds.
#[derive(Default)]
struct Script(Vec<(i64, Event)>);

impl Script {
    fn operation(&mut self, span: [i64; 2], values: [CartValue; 2], mark: impl Fn(Event) -> Event) {
        let client = self.0.len() as u64;
        let [invoke, ok] = values;
        self.0.push((span[0], mark(Event::cart(EventType::Invoke, client, invoke))));
        self.0.push((span[1], mark(Event::cart(EventType::Ok, client, ok))));
    }

    /// Adds an item whose add_id is its product. It is acknowledged at `ms`, after 10 ms.
    fn add(&mut self, ms: i64, node: &str, cart: &str, id: &str) {
        let add = CartValue::Add { cart: cart.into(), item: Item::new(id, id, 1) };
        self.operation([ms - 10, ms], [add.clone(), add], |event| event.with_node(node));
    }

    fn remove(&mut self, ms: i64, id: &str) {
        let cancel = CartValue::Cancel { cart: "c".into(), add_ids: vec![id.into()] };
        self.operation([ms - 10, ms], [cancel.clone(), cancel], |event| event);
    }

    fn read(&mut self, ms: i64, cart: &str, ids: &[&str], mark: impl Fn(Event) -> Event) {
        let items = ids.iter().map(|id| Item::new(*id, *id, 1)).collect();
        let read = |items| CartValue::Read { cart: cart.into(), items };
        self.operation([ms - 1, ms], [read(None), read(Some(items))], mark);
    }

    /// Records a fault as the nemesis does, with each event twice.
    fn fault(&mut self, span: [i64; 2], names: [&str; 2], value: &str) {
        let value: Value = serde_json::from_str(value).expect("JSON");
        for (ms, f) in span.into_iter().zip(names) {
            self.0.extend(vec![(ms, Event::nemesis(f, value.clone())); 2]);
        }
    }

    /// Adds an item to a cart of its own every 100 ms for 20 s, via three nodes in turn.
    fn load(&mut self, is_lost: impl Fn(i64, &str) -> bool) {
        for (ms, node) in (50..20_000).step_by(100).zip(["n1", "n2", "n3"].into_iter().cycle()) {
            let id = format!("i{ms}");
            self.add(ms, node, &id, &id);
            let kept = Vec::from_iter((!is_lost(ms, node)).then_some(id.as_str()));
            self.read(30_000, &id, &kept, Event::with_final);
        }
    }

    fn events(mut self) -> Vec<Event> {
        self.0.sort_by_key(|(ms, _)| *ms);
        let events = self.0.into_iter().zip(0..);
        events.map(|((ms, event), index)| event.at(index, ms * 1_000_000)).collect()
    }

    /// Returns the summary of `cartwheel check`.
    fn check(self) -> Summary {
        check_file(write_history(&self.events()).path(), None, &[], |_| {})
            .expect("results")
            .summary
    }
}

const KILL: [&str; 2] = ["kill", "start"];
const POWER: [&str; 2] = ["power-off", "power-on"];
const PARTITION: [&str; 2] = ["start-partition", "stop-partition"];
const ISOLATE_N1: &str = r#"["isolate", {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}]"#;

fn example(summary: &Summary) -> (&str, Vec<&str>) {
    let story = &summary.diagnosis.stories[0];
    (&story.text, story.steps.iter().map(|step| step.what.as_str()).collect())
}

#[test]
fn a_loss_shows_its_witnesses_and_the_faults_between_them() {
    let mut script = Script::default();
    script.fault([100, 200], KILL, r#""n3""#);
    script.fault([900, 1_100], PARTITION, ISOLATE_N1);
    script.add(1_000, "n1", "c", "milk");
    script.add(1_005, "n2", "c", "eggs");
    script.fault([1_200, 1_300], ["pause", "resume"], r#""n2""#);
    script.read(1_500, "c", &["milk", "eggs"], |event| event);
    script.fault([2_000, 2_500], POWER, r#"["n1", "n2"]"#);
    script.read(3_000, "c", &["eggs"], |event| event);
    script.read(4_000, "c", &["eggs"], |event| event);
    script.read(9_000, "c", &["eggs"], Event::with_final);
    script.fault([9_100, 9_500], KILL, r#""n3""#);
    let summary = script.check();
    let (text, steps) = example(&summary);
    let expected = "\"milk\" in c was acknowledged (first choice n1) at 1.000 s and never removed, \
        but no final read has it. Reads always missed it from 3.000 s on. Faults meanwhile: the \
        partition n1 | n2 n3 at 0.900 s, the pause of n2 at 1.200 s and the power loss on n1 and \
        n2 at 2.000 s.";
    assert!(text.ends_with(expected), "{text}");
    let expected = [
        "partition n1 | n2 n3, until 1.100 s",
        "adds \"milk\" (first choice n1): acknowledged",
        "pause of n2, until 1.300 s",
        "power loss on n1 and n2, until 2.500 s",
        "read: missing",
        "final read: missing",
    ];
    assert_eq!(steps, expected);
    assert_eq!(summary.diagnosis.pattern, None, "one loss is no pattern");
    let faults = ("faults", "2 kill, 1 partition, 1 pause, 1 power loss".to_owned());
    assert!(summary.facts.contains(&faults), "{:?}", summary.facts);
}

#[test]
fn every_kind_of_fault_between_a_removal_and_the_read_is_named() {
    let mut script = Script::default();
    script.add(1_000, "n1", "c", "milk");
    script.remove(1_100, "milk");
    for ms in (2_000..6_000).step_by(100) {
        script.fault([ms, ms + 50], KILL, r#""n2""#);
    }
    script.fault([7_000, 7_500], ["wipe", "after-wipe"], r#""n1""#);
    script.read(9_000, "c", &["milk"], Event::with_final);
    let summary = script.check();
    let (text, steps) = example(&summary);
    assert!(text.ends_with("returned it. Faults meanwhile: 40 kill, 1 wipe."), "{text}");
    assert_eq!(steps[steps.len() - 2..], ["11 more faults", "final read: present"]);
}

#[test]
fn violation_of_a_monitor_shows_only_the_reads_that_it_needs() {
    let mut script = Script::default();
    script.add(100, "n1", "c", "milk");
    let strict = |event: Event| event.with_strict(true);
    [200, 300, 400].into_iter().for_each(|ms| script.read(ms, "c", &["milk"], strict));
    script.remove(500, "milk");
    script.read(600, "c", &[], strict);
    script.read(700, "c", &[], |event| event);
    script.read(800, "c", &["milk"], strict);
    script.remove(1_000, "milk");
    script.fault([900, 950], KILL, r#""n2""#);
    // This fault follows the addition, but has ended before the first witness.
    script.fault([120, 150], KILL, r#""n3""#);
    let file = write_history(&script.events());
    let monitor = ["strict reads are monotonic".parse().expect("a monitor")];
    let checked = check_file(file.path(), None, &monitor, |_| {}).expect("results");
    let expected = "In c, a strict read returns \"milk\", which an earlier one found removed: \
        client 0 added it at 0.100 s, client 6 read it at 0.400 s, client 8 removed it at 0.500 s, \
        client 10 missed it at 0.600 s and client 14 read it at 0.800 s.";
    assert_eq!(example(&checked.summary).0, expected);
    assert!(!checked.page().expect("a page").contains("remove 1 item at 1.000 s"));
}

#[test]
fn partition_is_named_by_its_sides_only_if_it_has_two() {
    for (value, name, minority) in [
        (r#"["isolated", {"db-2": ["a", "b"], "a": ["db-2"], "b": ["db-2"]}]"#, "db-2 | a b", 1),
        (
            r#"["", {"a": ["c","d"], "b": ["c","d"], "c": ["a","b"], "d": ["a","b"]}]"#,
            "a b | c d",
            0,
        ),
        (r#"["isolated", {"a": ["c"], "b": ["d"], "c": ["a"], "d": ["b"]}]"#, "the network", 0),
        (r#"["isolated", {"n1": ["n2", "n3"]}]"#, "the network", 0),
        (r#"["bridge", {"n1": ["n2"], "n2": ["n1"]}]"#, "the bridge", 0),
    ] {
        let value: Value = serde_json::from_str(value).expect("JSON");
        let history = History::new([Event::nemesis(PARTITION[0], value)], &[]);
        let fault = &history.faults.all()[0];
        assert!(fault.to_string().contains(name) && fault.nodes.len() == minority, "{fault}");
    }
}

#[test]
fn kill_names_its_nodes_unless_its_value_is_huge() {
    let huge = format!(r#"["n1", "{}"]"#, "x".repeat(1 << 20));
    for (value, name) in [
        (r#""db-1""#, "the kill of db-1"),
        (r#"{"db-10": "killed", "db-2": ["pid-7"]}"#, "the kill of db-2 and db-10"),
        (r#""all""#, "the kill"),
        (&huge, "the kill"),
    ] {
        let value: Value = serde_json::from_str(value).expect("JSON");
        let history = History::new([Event::nemesis("kill", value)], &[]);
        assert_eq!(history.faults.all()[0].to_string(), name);
    }
}

#[test]
fn serving_node_replaces_the_first_choice() {
    let mut script = Script::default();
    script.load(|ms, _| ms < 4_000);
    for (ms, event) in script.0.iter_mut().filter(|(_, event)| event.event_type == EventType::Ok) {
        *event = event.clone().with_served_by(if *ms < 4_000 { "n1" } else { "n2" });
    }
    let summary = script.check();
    assert!(example(&summary).0.contains("acknowledged (served by n1)"));
    let pattern = summary.diagnosis.pattern.expect("a pattern");
    assert!(pattern.starts_with("all 40 lost additions were acknowledged with n1 as the serving"));
}

#[test]
fn a_pattern_is_reported_only_if_it_sets_the_losses_apart() {
    let pattern = |is_lost: fn(i64, &str) -> bool| {
        let mut script = Script::default();
        script.fault([3_000, 3_010], POWER, r#"["n1"]"#);
        script.fault([6_000, 6_010], POWER, r#"["n2"]"#);
        script.fault([7_000, 19_000], PARTITION, ISOLATE_N1);
        script.load(is_lost);
        let summary = script.check();
        let pattern = summary.diagnosis.pattern.clone().unwrap_or_default();
        assert!(markdown::render(&summary).contains(&pattern));
        pattern
    };
    assert_eq!(
        pattern(|ms, _| matches!(ms, 2_500..3_000 | 5_500..6_000 | 9_050)),
        "10 of 11 lost additions were acknowledged less than 1 s before a power loss, against 6% \
         of those that survived."
    );
    assert_eq!(
        pattern(|ms, node| node == "n1" && (7_000..19_000).contains(&ms)),
        "all 40 lost additions were acknowledged with n1 as the first choice during the \
         partition n1 | n2 n3, against none of those that survived."
    );
    assert!(pattern(|ms, _| ms < 6_000).contains("before the power loss on n2 at 6.000 s"));
    // Most of these fall into the partition, but so do most survivors.
    assert_eq!(pattern(|ms, _| ms % 700 == 50), "");
}

#[test]
fn diverged_replicas_get_a_timeline() {
    let mut script = Script::default();
    script.fault([900, 1_100], KILL, r#""n2""#);
    script.add(1_000, "n1", "c", "milk");
    for (ms, node, items) in [(9_000, "n1", &["milk"][..]), (9_010, "n2", &[])] {
        let local = |event: Event| Event { local: true, ..event.with_final().with_node(node) };
        script.read(ms, "c", items, local);
    }
    let summary = script.check();
    let (text, steps) = example(&summary);
    let expected = "is on n1, but not on n2. Faults meanwhile: the kill of n2 at 0.900 s.";
    assert!(text.ends_with(expected), "{text}");
    let expected = [
        "kill of n2, until 1.100 s",
        "adds \"milk\" (first choice n1): acknowledged",
        "final local read via n1: present",
        "final local read via n2: missing",
    ];
    assert_eq!(steps, expected);
}

#[test]
fn a_page_has_one_count_of_additions_and_one_meaning_of_stale() {
    let mut script = Script::default();
    for (ms, id) in [(100, "kept"), (200, "removed"), (300, "lost")] {
        script.add(ms, "n1", "c", id);
    }
    script.remove(400, "removed");
    script.read(500, "c", &["kept"], |event| event);
    script.read(9_000, "c", &["kept"], Event::with_final);
    let events = script.events();
    let mut check = cart::check(&events);
    check.require_fresh_reads();
    let (summary, page) = report(&events, &results_of(check, &[]), PlatformKind::Proxy);
    assert!(page.contains(">3</dt><dd>additions acknowledged"), "{page}");
    let text = summary.lines(true, false).join("\n");
    for part in [
        "✗ 1 of 3 acknowledged additions was lost",
        "✓ no read was stale: 2 checked, 1 of them final",
        "readable 100% of the time at any latency; 0.00% of 1 were stale",
    ] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
}

#[test]
fn a_fault_begins_when_it_has_taken_effect_and_equal_faults_may_overlap() {
    let mut faults = history::faults::Faults::default();
    let [off, on] = POWER;
    for (f, time) in [off, off, off, off, on, on, on, on].into_iter().zip(0..) {
        faults.observe(Event::nemesis(f, "n1").at(0, time));
    }
    let spans: Vec<_> = faults.all().iter().map(|fault| (fault.from_ns, fault.to_ns)).collect();
    assert_eq!(spans, [(1, Some(4)), (3, Some(6))]);
}

#[test]
fn join_is_no_disk_loss() {
    for (f, is_disk_loss) in [("join", false), ("leave", false), ("remove", true)] {
        let history = History::new([Event::nemesis(f, "n2")], &[]);
        let mut summary = Summary::new(Verdict::Valid, String::new(), None);
        summary.note_faults(&BTreeMap::from([("membership".to_owned(), 1)]), &history, false);
        let text = summary.lines(false, false).join("\n");
        assert_eq!(text.contains("no disk loss"), !is_disk_loss, "{text}");
        assert!(!text.contains("membership change"), "{text}");
    }
}
