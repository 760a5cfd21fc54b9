//! Presets and replays as people save and edit them: none gets a verdict that it has not earned.

use std::fs;

use cartwheel_model::{
    cli::{Error, Outcome},
    counterexample::replay::{self, Replay, Scenario},
    explore::{Verdict, random_walks},
    presets::{Preset, drawn::draw},
};
use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};

use crate::{refusal, run_model, try_model};

/// A replay that release 0.10.0 has saved. It must not be regenerated.
const RELEASED: &str = include_str!("../released/stale-read.replay");
const PRESET: &str = "wipe: 1\nclient: put at n1\nrequire: no acknowledged write is lost\n";

/// Runs a command on a file with these contents.
fn try_file(command: &str, contents: impl AsRef<[u8]>) -> Result<(Outcome, String), Error> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, contents).expect("it is written");
    try_model(&[command, &file.path().to_string_lossy()])
}

fn run_file(command: &str, contents: impl AsRef<[u8]>) -> (Outcome, String) {
    try_file(command, contents).expect("the file is accepted")
}

fn refused_file(command: &str, contents: impl AsRef<[u8]>) -> String {
    try_file(command, contents).expect_err("the file is refused").to_string()
}

/// Returns the replay that this build saves for the example `stale-read`.
fn saved_replay() -> String {
    let dir = tempfile::tempdir().expect("a directory");
    run_model(&["check", "stale-read", "--save", &dir.path().to_string_lossy()]);
    fs::read_to_string(dir.path().join("stale-read.replay")).expect("it was saved")
}

fn without_last_line(text: &str) -> &str {
    text.trim_end().rsplit_once('\n').expect("there are several lines").0
}

#[test]
fn a_preset_that_exercises_nothing_is_vacuous() {
    for text in ["", "# client: put at n1", "owners: 3\ncrash: 1", "drawn: yes", "voters: 3"] {
        let (outcome, said) = run_file("check", text);
        assert_eq!(outcome, Outcome::Violated, "{said}");
        assert!(said.contains("VACUOUS") && said.contains("something to do"), "{said}");
    }
}

#[test]
fn a_replay_that_is_cut_short_is_never_taken_for_a_fix() {
    let text = saved_replay();
    let message = refused_file("replay", without_last_line(&text));
    assert!(message.contains("`steps: 2`, but the file has 1"), "{message}");
    for end in 0..text.trim_end().len() {
        let ended = Replay::read(&text[..end]).and_then(|replay| replay.address());
        assert!(ended.is_err(), "{}", &text[..end]);
    }
}

#[test]
fn a_replay_without_a_count_shows_a_violation_but_no_fix() {
    let (outcome, said) = run_file("replay", RELEASED);
    assert_eq!(outcome, Outcome::Violated, "{said}");
    let fixed = RELEASED.replace("commit:", "set: r=3\ncommit:");
    for text in [without_last_line(RELEASED), &fixed] {
        let (outcome, said) = run_file("replay", text);
        assert_eq!(outcome, Outcome::Incomplete, "{said}");
        assert!(said.contains("does not count its steps"), "{said}");
    }
    // That release saved every `--set`, also one that a later one overrode.
    let repeated = RELEASED.replace("commit:", "set: r=3\nset: r=1\ncommit:");
    assert_eq!(run_file("replay", repeated).0, Outcome::Violated);
}

#[test]
fn a_request_shows_its_quorum_and_set_says_what_it_left() {
    let overrides = ["--set=w=2", "--set=client=put at n2 quorum 1", "--set=r=2"];
    let (outcome, said) = run_model(&[&["check", "lost-disk"][..], &overrides].concat());
    assert_eq!(outcome, Outcome::Violated, "{said}");
    for expected in [
        "--set w=2 does not change that c2.1 has W=1 (`quorum 1`)\n",
        "--set client=put at n2 quorum 1 adds to the preset's `client` lines",
        "--set r=2 changes no request, because the preset has no reads",
        "Quorums:  c2.1 has W=1 (`quorum 1`)\n",
        "sends c2.1 (put, W=1) to n2",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }

    let (_, said) =
        run_model(&["check", "stale-read", "--set=r=1", "--set=client=get at n1 strict"]);
    assert!(said.contains("--set r=1 does not change that c3.1 has R=2 (`strict`)"), "{said}");
    let (_, said) = run_model(&["check", "stale-read", "--set=w=2"]);
    assert!(said.contains("(put, W=2)") && said.contains("(get, R=1)"), "{said}");
    assert!(!said.contains("  --set") && !said.contains("Quorums:"), "{said}");
}

#[test]
fn an_implied_value_does_not_override_a_stated_one() {
    let printed = |text| Preset::read("mine", text, &[]).expect("a preset").to_string();
    assert!(printed("owners: 2\nvoters: 3").contains("owners: 2"));
    assert!(printed("voters: 2\npropose: 1\nproposing: n1 n2").contains("propose: 1"));
    let message = refused_file("check", "keys: 2\nkey-owners: n1");
    assert!(message.contains("line 1: keys: expected 1"), "{message}");
}

#[test]
fn files_are_read_as_people_save_them() {
    for (command, text) in [("check", PRESET), ("replay", &saved_replay())] {
        let marked = format!("\u{feff}{text}");
        for bytes in [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.replace('\n', "\r\n").into_bytes(),
            format!("\n{}", text.replace('\n', " \n\n  # A comment: indented.\n\t")).into_bytes(),
        ] {
            let (outcome, said) = run_file(command, &bytes);
            assert_eq!(outcome, Outcome::Violated, "{said}");
            assert!(said.contains(" violates `"), "{said}");
        }
        let message = refused_file(command, text.to_uppercase());
        assert!(message.contains(" case"), "{message}");
    }
}

#[test]
fn a_comment_may_follow_any_line_but_the_purpose() {
    let text = "why: See #7.\nowners: 2 # was: 3\nclient: put at n1#, get at n1\n";
    let preset = Preset::read("mine", text, &[]).expect("a preset");
    assert_eq!(preset.to_string(), "why: See #7.\nowners: 2\nclient: put at n1\n");
}

#[test]
fn an_update_of_the_states_keeps_comments_and_line_ends() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, "\u{feff}  states : 500 # about\r\nclient: put at n1\r\n").expect("written");
    run_model(&["check", &file.path().to_string_lossy(), "--states", "update"]);
    let text = fs::read_to_string(&file).expect("it is text");
    assert_eq!(text, "  states: 2 # about\r\nclient: put at n1\r\n");
}

#[test]
fn what_would_be_ignored_or_is_too_large_is_refused() {
    for (text, expected) in [
        ("owners: 2\n\nn: 3", "line 3: owners: this is given twice, first in line 1"),
        ("voters: 2\ncrash: 1\ncrash: 0", "line 3: crash: this is given twice"),
        ("client: put at n1 # one\rcrash: 1", "line 1 ends in CR"),
        ("client: put at n1 quorum 1 quorum 2", "has `quorum` twice"),
        ("decree: finish, leave n1", "need a `decree` line of their own"),
        ("client: put at n1\nbegins-after: c1.1 c1.2", "unexpected `c1.2` at the end"),
        ("voters: 2\nfloor: 1d 12h", "unexpected `12h` at the end"),
        ("voters: 2\nreaper: n1 n2", "unexpected `n2` at the end"),
        ("states: 18446744073709551615", "not a number from 0 to 1000000000000"),
        (&format!("voters: 2\nchange:{}", " n1".repeat(300)), "at most 16 changes"),
        (&format!("voters: 2\nproposing:{}", " n1".repeat(256)), "at most 255 proposers"),
        (&"x".repeat(5_000), "line 1 is longer than 4096 bytes"),
        (&"\n".repeat(2 << 20), "at most 1MiB"),
    ] {
        let message = refused_file("check", text);
        assert!(message.contains(expected), "{expected}: {message}");
    }
    assert!(refusal(&["check", "restart", "--set=w=1", "--set=w=2"]).contains("given twice"));

    for (old, new, expected) in [
        ("replay 3", "replay 4", "has format 4, and this build reads 2 to 3"),
        ("steps: 2", "steps: 99999999999999999999", "is not a step count"),
        ("steps: 2", "steps: 2\nviolates: nothing", "`violates` is given twice"),
        ("steps: 2", "", "without a `steps` line"),
    ] {
        let message = refused_file("replay", saved_replay().replace(old, new));
        assert!(message.contains(expected), "{expected}: {message}");
    }
    for command in ["check", "show", "replay", "explore"] {
        let message = refused_file(command, b"why: caf\xe9");
        assert!(message.contains("not text"), "{command}: {message}");
    }
}

/// Returns a copy of a file in which a few ranges are replaced by random bytes, by extreme values
/// or by other parts of the file.
fn damaged(text: &str, rng: &mut Xoshiro256PlusPlus) -> String {
    const WORDS: [&str; 10] =
        ["", "0", "255", " n255", " c255.255", "18446744073709551615", "é", "#", ":", "\n"];
    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..rng.random_range(1..4) {
        let start = rng.random_range(0..=bytes.len());
        let end = bytes.len().min(start + rng.random_range(0..4));
        let new: Vec<u8> = match rng.random_range(0..4) {
            0 => (0..rng.random_range(0..40)).map(|_| rng.random()).collect(),
            1 => text.bytes().skip(rng.random_range(0..text.len())).take(30).collect(),
            _ => WORDS.choose(rng).expect("there are words").as_bytes().to_vec(),
        };
        bytes.splice(start..end, new);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn a_damaged_preset_is_refused_or_prints_as_the_same_preset() {
    let mut accepted = 0;
    for seed in 0..1_500 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let original = Preset::all().choose(&mut rng).expect("there are presets");
        let text = damaged(&original.to_string(), &mut rng);
        let Ok(preset) = Preset::read("damaged", &text, &[]) else { continue };

        // A replay validates the preset that it contains.
        let lines: String = text.lines().map(|line| format!("line: {line}\n")).collect();
        let file = format!("cartwheel model replay 2\npreset: x\nviolates: nothing\n{lines}");
        if Replay::read(&file).is_ok() {
            let again = Preset::read("again", &preset.to_string(), &[]).expect(&text);
            let facts = |it: &Preset| format!("{:?}", (&it.plan, &it.why, &it.shows, it.states));
            assert_eq!(facts(&again), facts(&preset), "seed {seed}:\n{text}");
            accepted += 1;
        }
    }
    assert!((50..1_400).contains(&accepted), "{accepted} were accepted");
}

#[test]
fn a_printed_replay_is_read_back_and_a_damaged_one_never_panics() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let drawn = (0..20).map(|number| draw(1, number));
    let violated = random_walks(&Preset::examples()[0].plan, None, 1, 10_000).verdict;
    let Verdict::Violated(other) = violated else { panic!("the example holds") };

    for preset in Preset::examples().iter().cloned().chain(drawn) {
        // A drawn preset holds, so it borrows steps, which are read back but need not apply.
        let found = match random_walks(&preset.plan, None, 1, 500).verdict {
            Verdict::Violated(found) => found,
            Verdict::Complete | Verdict::Incomplete(_) => other.clone(),
        };
        let text = replay::write(&Scenario { preset, mutant: None }, &found, "abc");
        let read = Replay::read(&text).expect(&text);
        assert_eq!(replay::write(&read.scenario, &found, &read.commit), text);
        assert_eq!(read.expected, Some(found.property));
        let actions = read.actions.iter().map(|(_, action)| action);
        assert!(actions.eq(found.steps.iter().map(|step| &step.action)), "{text}");

        for _ in 0..40 {
            let damaged = damaged(&text, &mut rng);
            let ended = Replay::read(&damaged).and_then(|replay| replay.run(&mut |_| {}));
            assert!(ended.is_err() || ended.is_ok_and(|it| it.violated.is_some()), "{damaged}");
        }
    }
}
