//! The specification in `docs/reference/rules/` agrees with the code: every rule has its heading, a
//! story, the names of its properties, links to functions that exist, and commands that run its own
//! mutants or a default test.
//!
//! `tests/documentation.rs` checks the links' anchors, and other tests that each mutant is caught.

use std::{collections::BTreeSet, fs};

use cartwheel_model::{atomic, mutants::Caught, property::Property, report::rules::RULES};
use cartwheel_protocol::mutants::Mutant;

use crate::{
    docs::{in_repository, read},
    run_model,
};

const DIR: &str = "docs/reference/rules";

/// The rules that have no mutant in the core, and so are not in [`RULES`].
const OTHER_RULES: &str = "O1 O4 K1 I1 I5 I6 I7 I8 R1 R2 R3 S1 S2 A1 A2 A3 A4 A5 A6";

/// One rule, from its heading to the next.
struct Section<'a> {
    id: &'a str,
    title: &'a str,
    text: &'a str,
}

fn read_pages() -> Vec<String> {
    let files = fs::read_dir(in_repository(DIR)).expect("the directory exists");
    let paths = files.map(|file| file.expect("a directory entry").path());
    paths.map(|path| fs::read_to_string(path).expect("a page is text")).collect()
}

fn is_id(word: &str) -> bool {
    matches!(word.as_bytes(), [b'A'..=b'Z', b'0'..=b'9'])
}

fn sections(page: &str) -> Vec<Section<'_>> {
    let mut sections = Vec::new();
    for section in page.split("\n## ").skip(1) {
        let (heading, text) = section.split_once('\n').expect("a heading has text below it");
        if let Some((id, title)) = heading.split_once(": ")
            && is_id(id)
        {
            sections.push(Section { id, title, text });
        }
    }
    sections
}

fn unwrap_lines(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the text of each link to a Rust file, and that file's path from the repository's root.
fn source_links(text: &str) -> Vec<(&str, &str)> {
    let links = text.split('[').filter_map(|link| link.split_once("](../../../"));
    let links = links.filter_map(|(label, rest)| Some((label, rest.split_once(')')?.0)));
    links.filter(|(_, path)| path.ends_with(".rs")).collect()
}

fn read_source(path: &str) -> String {
    fs::read_to_string(in_repository(path)).unwrap_or_default()
}

/// Returns whether the section links to a file below `dir` with this test, ignored or not.
fn links_test(section: &Section<'_>, dir: &str, name: &str, is_ignored: bool) -> bool {
    source_links(section.text).into_iter().any(|(_, path)| {
        let source = read_source(path);
        let Some((before, _)) = source.split_once(&format!("fn {name}(")) else { return false };
        let attributes = before.rsplit("\n\n").next().unwrap_or_default();
        let is_test = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
        path.contains(dir) && is_test && attributes.contains("#[ignore") == is_ignored
    })
}

/// Returns whether a command runs a mutant of the section's rule, or a test that it links to.
fn shows_rule(section: &Section<'_>, command: &str) -> bool {
    let of_rule = |name| Mutant::named(name).filter(|mutant| mutant.rule() == section.id);
    let arguments = command.strip_prefix("cargo run --features mutants -- ").unwrap_or(command);
    match arguments.split(' ').collect::<Vec<_>>()[..] {
        ["model", "check", "--mutant", name] => of_rule(name).and_then(Caught::of).is_some(),
        ["model", "atomic", "--mutant", name] => {
            let mut mutants = cartwheel_atomic::Mutant::ALL.iter();
            mutants.any(|mutant| mutant.name() == name && mutant.rule() == section.id)
        }
        ["simulate", "--mutant", name, "--replay", path] => {
            let is_saved = path == format!("model/simulator/seeds/{name}.json");
            of_rule(name).is_some() && is_saved && in_repository(path).exists()
        }
        ["cargo", "test", "--workspace", "--lib", name] => links_test(section, "src/", name, false),
        ["cargo", "test", "--workspace", "--test", target, name] => {
            links_test(section, &format!("tests/{target}/"), name, false)
        }
        ["cargo", "test", "--workspace", "--test", target, "--", "--ignored", name] => {
            links_test(section, &format!("tests/{target}/"), name, true)
        }
        _ => false,
    }
}

fn all_properties() -> Vec<Property> {
    [&Property::OF_WORLDS[..], &Property::OF_DECREES, &Property::OF_CLAIMS].concat()
}

/// Returns the name of each property with each of the rules that it checks.
fn rules_of_properties() -> Vec<(&'static str, &'static str)> {
    let mut pairs = Vec::new();
    for property in all_properties() {
        pairs.extend(property.origin().rules.into_iter().map(|id| (property.name(), id)));
    }
    for (name, rules) in atomic::PROPERTIES {
        pairs.extend(rules.split(' ').map(|id| (name, id)));
    }
    pairs
}

/// Returns a complaint unless a rule names exactly the properties that check it, or says "none".
fn check_properties(section: &Section<'_>) -> Option<String> {
    let of_rule = rules_of_properties().into_iter().filter(|(_, id)| *id == section.id);
    let mut expected: BTreeSet<String> = of_rule.map(|(name, _)| format!("`{name}`")).collect();
    if expected.is_empty() {
        expected.insert("none".to_owned());
    }
    let line = section.text.split("\n\n").find_map(|it| it.strip_prefix("**Properties:**"));
    let line = unwrap_lines(line.unwrap_or_default());
    let named: BTreeSet<String> = line.trim_end_matches('.').split(", ").map(Into::into).collect();
    (named != expected).then(|| format!("by origin.rs, its properties are {expected:?}"))
}

/// Returns what a rule lacks, and what it names that does not exist.
fn check(section: &Section<'_>) -> Vec<String> {
    let mut complaints = Vec::from_iter(check_properties(section));
    let (prose, code) = section.text.split_once("\n**Code:**").unwrap_or((section.text, ""));

    let (statement, story) = prose.split_once("\n**Without it:**").unwrap_or((prose, ""));
    if statement.trim().is_empty() {
        complaints.push("it has no statement".to_owned());
    }
    if !["n1", "n2", "n3", "c1"].iter().any(|name| story.contains(name)) {
        complaints.push("it has no story with named nodes or clients".to_owned());
    }

    let mut functions = source_links(code);
    functions.retain(|(label, _)| label.starts_with('`'));
    if functions.is_empty() {
        complaints.push("it links to no function".to_owned());
    }
    for (label, path) in functions {
        let name = label.trim_matches('`').rsplit(':').next().unwrap_or_default();
        let source = read_source(path);
        if !['(', '<'].iter().any(|next| source.contains(&format!("fn {name}{next}"))) {
            complaints.push(format!("{path} has no function {name}"));
        }
    }

    let block = code.split("```").find_map(|block| block.strip_prefix("sh\n"));
    let commands = block.unwrap_or_default().replace("\\\n", "");
    if commands.is_empty() {
        complaints.push("it has no command".to_owned());
    }
    for command in commands.lines().map(unwrap_lines) {
        if !shows_rule(section, &command) {
            complaints.push(format!("`{command}` runs none of its mutants or linked tests"));
        }
    }
    complaints
}

#[test]
fn every_rule_has_one_heading_with_its_title_and_is_in_the_index() {
    let pages = read_pages();
    let sections: Vec<_> = pages.iter().flat_map(|page| sections(page)).collect();

    let mut found: Vec<_> = sections.iter().map(|section| section.id).collect();
    let mut expected: Vec<_> = RULES.iter().map(|rule| rule.id).collect();
    expected.extend(OTHER_RULES.split(' '));
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);

    let index = unwrap_lines(&read(&format!("{DIR}/README.md")));
    for Section { id, title, .. } in sections {
        if let Some(rule) = RULES.iter().find(|rule| rule.id == id) {
            assert_eq!(title, rule.says, "the title of {id}");
        }
        assert!(index.contains(&format!("- **[{id}]** {title} ")), "the index lacks {id}: {title}");
    }
}

#[test]
fn every_rule_has_a_story_properties_code_and_a_command() {
    let mut complaints = Vec::new();
    for section in read_pages().iter().flat_map(|page| sections(page)) {
        complaints.extend(check(&section).iter().map(|what| format!("{}: {what}", section.id)));
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn every_property_names_real_rules_and_the_files_that_check_it() {
    let pages = read_pages();
    let ids: Vec<_> = pages.iter().flat_map(|page| sections(page)).map(|it| it.id).collect();
    for (name, id) in rules_of_properties() {
        assert!(ids.contains(&id), "`{name}` checks {id}, which is no rule");
    }
    for property in all_properties().into_iter().filter(|it| *it != Property::NoStepPanics) {
        let files = property.origin().files;
        assert!(!files.is_empty(), "add `{property}` to model/properties/src/origin.rs");
        for file in files {
            let source = read_source(&format!("model/{file}"));
            assert!(source.contains(&format!("{property:?}")), "{file} lacks `{property}`");
        }
    }
}

#[test]
fn a_violation_names_its_rule_and_its_check() {
    let words = ["check", "lww-loses-a-write"];
    assert!(run_model(&words).1.contains("\nCheck:    model/src/checks/mod.rs\n"));
    assert_eq!(
        Property::ReadsWaitOrDegrade.origin().in_model().to_string(),
        "Rule:     Q4, Q1 in docs/reference/rules/\n\
         Check:    model/properties/src/claims/reads.rs\n\
         See also: docs/tutorials/change-a-rule.md, if you mean to change the rule\n"
    );
}

/// Markdown shows a reference without a definition as plain text, so no link check would notice it.
#[test]
fn every_reference_to_a_rule_leads_to_that_rule() {
    for page in read_pages() {
        let labels = page.split('[').filter_map(|rest| Some(rest.split_once(']')?.0));
        for id in labels.filter(|label| is_id(label)) {
            let target = page.lines().find_map(|line| line.strip_prefix(&format!("[{id}]: ")));
            let anchor = format!("#{}-", id.to_lowercase());
            let title = page.lines().next().unwrap_or_default();
            assert!(target.is_some_and(|target| target.contains(&anchor)), "{title}: [{id}]");
        }
    }
}

#[test]
fn incomplete_or_outdated_rule_is_found() {
    let rule = "It waits.\n\n**Without it:** n1 fails.\n\n\
        **Properties:** `acknowledged is durable`,\n`acknowledgements match the disk`.\n\n\
        **Code:** [`Env::acknowledge`](../../../protocol/src/replica/env.rs).\n\
        **Test:** [rules.rs](../../../model/tests/model/rules.rs).\n\n```sh\n\
        cargo run --features mutants -- model check --mutant ack-before-sync\n\
        cargo test --workspace --test model \\\n  incomplete_or_outdated_rule_is_found\n```\n";
    let count_complaints = |text: &str| check(&Section { id: "D1", title: "", text }).len();
    assert_eq!(count_complaints(rule), 0);

    for (right, wrong) in [
        ("It waits.", ""),
        ("n1 fails.", "Something fails."),
        ("**Properties:**", "**Checks:**"),
        ("`acknowledged is durable`,", ""),
        ("is durable`", "is durable`, `limits hold`"),
        ("is durable`", "is safe`"),
        ("`Env::acknowledge`", "the environment"),
        ("::acknowledge", "::acknowledged"),
        ("env.rs", "gone.rs"),
        ("```sh", "```text"),
        ("ack-before-sync", "no-such-mutant"),
        ("ack-before-sync", "expire-hints"),
        ("model check", "model atomic"),
        ("--test model", "--test node"),
        ("incomplete_or_outdated_rule_is_found", "no_such_test"),
        ("incomplete_or_outdated_rule_is_found", "read_pages"),
    ] {
        assert_eq!(count_complaints(&rule.replace(right, wrong)), 1, "{right} → {wrong}");
    }
}
