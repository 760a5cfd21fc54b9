//! The excuse for writes that overlap a `wait` and the destruction of disks, and its limits.

use cartwheel_checker::{
    Event, EventType, HistoryWriter, Value, Verdict,
    cart::{self, CartValue, DESTROY_DISKS, Item, Results, START_WAIT, STOP_WAIT},
};

/// The events of the nemesis in a successful `wait`.
const WAIT: [&str; 4] = ["start", "destroy", "destroy", "stop"];

/// Checks a history with one word per event or operation, in memory and as a file.
///
/// `+a` adds `a`, `-a` removes it, and `?ab` is a read that returns `a` and `b`; all are strict. A
/// write is only invoked with the suffix `<`, and only completed with `>`. The last read is final.
fn check(script: &str) -> Results {
    let item = |id: char| Item::new(id, "milk", 1);
    let cart = || "c".to_owned();
    let mut events = Vec::new();
    // Without any acknowledged addition, the verdict would be unknown.
    for word in ["+z"].into_iter().chain(script.split(' ')) {
        let ids = word[1..].trim_end_matches(['<', '>']);
        let value = match word {
            "start" | "destroy" | "stop" => {
                let names =
                    [("start", START_WAIT), ("destroy", DESTROY_DISKS), ("stop", STOP_WAIT)];
                let named = names.iter().filter(|(name, _)| *name == word);
                events.extend(named.map(|(_, f)| Event::nemesis(*f, Value::Nil)));
                continue;
            }
            _ if word.starts_with('+') => {
                CartValue::Add { cart: cart(), item: item(ids.parse().expect("one letter")) }
            }
            _ if word.starts_with('-') => {
                CartValue::Cancel { cart: cart(), add_ids: vec![ids.to_owned()] }
            }
            _ => CartValue::Read {
                cart: cart(),
                items: Some(ids.chars().chain(['z']).map(item).collect()),
            },
        };
        let process = u64::from(word.ends_with(['<', '>']));
        for (event_type, omitted_by) in [(EventType::Invoke, '>'), (EventType::Ok, '<')] {
            let event = Event { strict: true, ..Event::cart(event_type, process, value.clone()) };
            events.extend((!word.ends_with(omitted_by)).then_some(event));
        }
    }
    events.iter_mut().rev().take(2).for_each(|event| event.final_read = true);
    let events: Vec<_> = events.into_iter().zip(0..).map(|(event, at)| event.at(at, 0)).collect();

    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("history.jsonl");
    let mut writer = HistoryWriter::create(&path).expect("a file");
    events.iter().for_each(|event| writer.append(event).expect("written"));
    writer.flush().expect("written");
    let results = cart::check(&events);
    assert_eq!(cart::check_file(&path), results, "{script}");
    results
}

/// Returns a `wait` in which a write is invoked and completed before these of its events.
fn wait_with(write: &str, invoked: usize, completed: usize) -> String {
    let mut words = WAIT.map(str::to_owned).to_vec();
    words.insert(completed, format!("{write}>"));
    words.insert(invoked, format!("{write}<"));
    words.join(" ")
}

#[test]
fn a_write_may_be_lost_exactly_if_it_overlaps_the_span() {
    for invoked in 0..=WAIT.len() {
        for completed in invoked..=WAIT.len() {
            let overlaps = completed > 0 && invoked < 3;
            let addition = check(&format!("{} ?", wait_with("+a", invoked, completed)));
            let removal = check(&format!("+a {} ?a", wait_with("-a", invoked, completed)));
            let expected: &[&str] = if overlaps { &[] } else { &["a"] };
            assert_eq!(addition.lost, expected, "{invoked} to {completed}");
            assert_eq!(removal.resurrected, expected, "{invoked} to {completed}");
            for (results, removals) in [(addition, 0), (removal, u64::from(overlaps))] {
                assert_eq!(results.valid, Verdict::from_bool(overlaps), "{results:?}");
                let excused = results.excused.map(|it| (it.write_count, it.removal_count));
                assert_eq!(excused, Some((overlaps.into(), removals)));
            }
        }
    }
}

#[test]
fn nothing_is_excused_without_both_a_wait_and_a_destruction() {
    for script in ["start +a stop ?", "destroy +a destroy ?", "start +a stop destroy ?"] {
        let results = check(script);
        assert_eq!((results.lost, results.excused), (vec!["a".to_owned()], None), "{script}");
    }
    assert_eq!(check("start +a stop start destroy stop ?").lost, ["a"]);
}

#[test]
fn a_write_that_is_also_acknowledged_outside_the_span_is_not_excused() {
    assert_eq!(check("+a start +a destroy stop ?").lost, ["a"]);
    assert_eq!(check("start +a destroy stop +a ?").lost, ["a"]);
    assert_eq!(check("start +a< destroy stop +a +a> ?").lost, ["a"]);
    assert_eq!(check("+a -a start -a destroy stop ?a").resurrected, ["a"]);
    assert_eq!(check("+a start -a destroy stop -a ?a").resurrected, ["a"]);
}

#[test]
fn strict_reads_must_show_an_excused_write_until_the_destruction() {
    assert_eq!(check("start +a ? destroy stop ?a").stale_strict, ["a"]);
    assert_eq!(check("+a start -a ?a destroy stop ?").resurrected, ["a"]);
    let kept = check("start +a destroy ? stop ?a");
    assert_eq!((kept.valid, kept.acknowledged_count, kept.recovered_count), (Verdict::Valid, 2, 0));
}
