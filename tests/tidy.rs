//! Architecture checks: dependencies between crates, the `mutants` feature and the form of mutants,
//! unreachable files, opaque protocol messages, hand-written `Hash` implementations, the stages of
//! the workflows, debug assertions, and the guarantees that the checkers' excuses quote.
//!
//! Each check is a function over text with a test of its own; one test runs them all on the tree.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// A source file: its path from the root, with forward slashes, and its text.
struct Source {
    path: String,
    text: String,
}

/// What is wrong, where, and what to do instead.
type Complaint = String;

/// Allowed dependencies between crates (ARCHITECTURE.md). Each points to an earlier row, so there
/// is no cycle. The binary may depend on all of them.
const ARROWS: &[(&str, &[&str])] = &[
    ("args", &[]),
    ("allocator", &[]),
    ("text", &[]),
    ("protocol", &[]),
    ("atomic", &[]),
    ("driver", &["protocol"]),
    ("checker", &[]),
    ("monitors", &[]),
    ("environment", &[]),
    ("properties", &["monitors", "protocol"]),
    ("model", &["args", "atomic", "monitors", "properties", "protocol", "text"]),
    ("simulator", &["driver", "environment", "properties", "protocol"]),
    ("rpc", &["protocol"]),
    ("client", &["atomic", "protocol", "rpc"]),
    ("node", &["args", "driver", "protocol", "rpc", "text"]),
    ("http", &["client", "text"]),
    ("backup", &["client", "protocol", "text"]),
    ("campaign", &["args", "checker", "environment", "monitors", "protocol", "text"]),
    (
        "scenarios",
        &[
            "allocator",
            "args",
            "atomic",
            "campaign",
            "checker",
            "environment",
            "monitors",
            "protocol",
            "simulator",
            "text",
        ],
    ),
    ("report", &["args", "campaign", "checker", "text"]),
    ("traffic", &["campaign", "client", "environment"]),
    (
        "harness",
        &[
            "args",
            "campaign",
            "checker",
            "client",
            "environment",
            "model",
            "protocol",
            "report",
            "rpc",
            "scenarios",
            "simulator",
            "text",
            "traffic",
        ],
    ),
    ("verify", &["allocator", "args", "atomic", "driver", "model", "protocol", "scenarios"]),
];

/// Dependencies that tests may have beside [`ARROWS`]: the node is tested through the client and
/// timed with the binary's allocator, and the core runs in the simulator's scripted clusters. Its
/// benchmarks do not, so that they build quickly. The reports take a plan from a scenario.
const TEST_ARROWS: &[(&str, &str)] = &[
    ("benches", "environment"),
    ("benches", "protocol"),
    ("node", "allocator"),
    ("node", "client"),
    ("protocol", "environment"),
    ("protocol", "simulator"),
    ("report", "environment"),
    ("report", "scenarios"),
];

/// The directory of the driver, which the node and the simulator share.
const DRIVER: &str = "protocol/driver/";

/// The tables in which a manifest names dependencies.
const KINDS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

/// Every dependency that a manifest names, by the package's name, of all kinds and for all targets.
fn dependencies(manifest: &toml::Table) -> Vec<(String, &toml::Value)> {
    KINDS.iter().flat_map(|kind| dependencies_of_kind(manifest, kind)).collect()
}

/// Those of one of the [`KINDS`].
fn dependencies_of_kind<'a>(
    manifest: &'a toml::Table,
    kind: &str,
) -> Vec<(String, &'a toml::Value)> {
    let for_targets = manifest.get("target").and_then(toml::Value::as_table);
    let for_targets = for_targets.into_iter().flat_map(|targets| targets.values());
    let workspace = manifest.get("workspace").and_then(toml::Value::as_table);
    let mut holders = vec![manifest];
    holders.extend(for_targets.filter_map(toml::Value::as_table).chain(workspace));
    let tables = holders.into_iter().map(|holder| holder.get(kind));
    let named = tables.flatten().filter_map(toml::Value::as_table).flatten();
    // A dependency may go under another name here.
    let package = |name: &String, value: &toml::Value| match value.get("package") {
        Some(package) => package.as_str().unwrap_or(name).to_owned(),
        None => name.clone(),
    };
    named.map(|(name, value)| (package(name, value), value)).collect()
}

fn check_arrows(package: &str, manifest: &str) -> Vec<Complaint> {
    let allowed = ARROWS.iter().find(|(name, _)| *name == package).map_or(&[][..], |(_, to)| to);
    let manifest: toml::Table = manifest.parse().expect("a Cargo.toml is TOML");
    let mut complaints = Vec::new();
    for kind in KINDS {
        let in_tests = kind == "dev-dependencies";
        let is_allowed = |name: &str| {
            allowed.contains(&name) || in_tests && TEST_ARROWS.contains(&(package, name))
        };
        let named = dependencies_of_kind(&manifest, kind);
        let ours = named.iter().filter_map(|(name, _)| name.strip_prefix("cartwheel-"));
        let wrong = ours.filter(|name| !is_allowed(name));
        complaints.extend(
            wrong.map(|name| format!("{package} depends on {name}; allowed is {allowed:?}")),
        );
    }
    complaints
}

fn check_no_mutants_in_dependencies(path: &str, manifest: &str) -> Vec<Complaint> {
    let manifest: toml::Table = manifest.parse().expect("a Cargo.toml is TOML");
    let turns_on = |features: Option<&toml::Value>| {
        let listed = features.and_then(toml::Value::as_array).into_iter().flatten();
        listed.filter_map(toml::Value::as_str).any(|f| f == "mutants" || f.ends_with("/mutants"))
    };
    let named = dependencies(&manifest);
    let named = named.iter().filter(|(_, value)| turns_on(value.get("features")));
    let mut complaints: Vec<Complaint> = named
        .map(|(name, _)| format!("{path} turns mutants of {name} on for every build of it"))
        .collect();
    if turns_on(manifest.get("features").and_then(|features| features.get("default"))) {
        complaints.push(format!("{path} turns mutants on by default"));
    }
    complaints
}

fn check_only_the_core_names_messages(source: &Source) -> Vec<Complaint> {
    // This covers everything outside the core, so a crate that moves or is added stays checked.
    let is_core = source.path.starts_with("protocol/") && !source.path.starts_with(DRIVER);
    if is_core || !source.path.contains("src/") {
        return Vec::new();
    }
    let names = |line: &str, word: &str| {
        line.match_indices(word).any(|(at, _)| {
            let before = line[..at].chars().next_back();
            let after = line[at + word.len()..].chars().next();
            before.is_none_or(|c| !c.is_alphanumeric()) && after.is_some_and(char::is_uppercase)
        })
    };
    let lines = source.text.lines().enumerate();
    lines
        .filter(|(_, line)| names(line, "Message::") || names(line, "protocol::Body::"))
        .map(|(at, line)| {
            format!("{}:{}: only the core may name a message: {line}", source.path, at + 1)
        })
        .collect()
}

fn check_one_manual_hash(sources: &[Source]) -> Vec<Complaint> {
    let needle = " Hash for ";
    let manual = sources.iter().flat_map(|source| {
        let lines = source
            .text
            .lines()
            .filter(|line| line.trim_start().starts_with("impl") && line.contains(needle));
        lines.map(|line| format!("{}: {line}", source.path))
    });
    let manual: Vec<String> = manual.collect();
    if manual.len() <= 1 {
        return Vec::new();
    }
    vec![format!("only model's Hashed may write Hash by hand: {manual:?}")]
}

/// Every file of a crate's `src` is reached by a `mod` line of its parent.
fn check_reached(sources: &[Source]) -> Vec<Complaint> {
    let paths: BTreeSet<&str> = sources.iter().map(|source| source.path.as_str()).collect();
    let text_of = |path: &str| sources.iter().find(|s| s.path == path).map(|s| s.text.as_str());
    let mut complaints = Vec::new();
    for path in paths.iter().filter(|path| path.contains("src/")) {
        let (dir, file) = path.rsplit_once('/').expect("a path with src/ has a folder");
        let is_root = dir.ends_with("src") && (file == "lib.rs" || file == "main.rs");
        if is_root || dir.ends_with("/bin") {
            continue;
        }
        let (name, parent) = match file {
            "mod.rs" => dir.rsplit_once('/').map(|(up, name)| (name, up)).expect("a directory"),
            _ => (file.trim_end_matches(".rs"), dir),
        };
        let parents =
            [format!("{parent}/lib.rs"), format!("{parent}/main.rs"), format!("{parent}/mod.rs")];
        let declared = |text: &str| {
            text.lines().any(|line| {
                let line = line.trim();
                let visibility = line.split_once(' ').filter(|(word, _)| word.starts_with("pub"));
                let line = visibility.map_or(line, |(_, rest)| rest);
                line.strip_prefix("mod ")
                    .is_some_and(|rest| rest.trim_end_matches([';', '{', ' ']) == name)
            })
        };
        if !parents.iter().filter_map(|parent| text_of(parent)).any(declared) {
            complaints.push(format!("{path}: no mod line reaches this file"));
        }
    }
    complaints
}

/// The condition of the feature `mutants`. It is split, so that this file does not find itself.
const FEATURE: &str = concat!("feature = ", "\"mutants\"");

/// What mutants add to tests is of use only where CI runs them in a build with mutants; what
/// they take away (`not(…)`) is run without.
fn check_mutants_are_run(source: &Source, script: &str) -> Vec<Complaint> {
    let inside = source.path.split_once("tests/");
    let Some((_, inside)) = inside.filter(|(up, _)| up.is_empty() || up.ends_with('/')) else {
        let compact: String = source.text.split_whitespace().collect();
        let gate = format!("#[cfg({})]", FEATURE.replace(' ', ""));
        if compact.contains(&format!("{gate}#[test]"))
            || compact.contains(&format!("#[test]{gate}"))
        {
            return vec![format!("{}: CI runs no unit tests with mutants", source.path)];
        }
        return Vec::new();
    };
    let target = inside.split('/').next().unwrap_or(inside).trim_end_matches(".rs");
    let runs = script.split_whitespace().collect::<Vec<_>>();
    let is_run = runs.windows(2).any(|pair| pair == ["--test", target]);
    let adds = source.text.replace(&format!("not({FEATURE})"), "").contains(FEATURE);
    if !adds || is_run {
        return Vec::new();
    }
    vec![format!("{}: CI does not run it with mutants: --test {target}", source.path)]
}

/// The file that declares the mutants of the core and implements `mutant!`.
const MUTANTS: &str = "protocol/src/mutants.rs";
/// The maximum number of lines of code in a `mutant!`, not counting its name.
const MAX_MUTANT_LINES: usize = 2;
/// The places in the core where a mutant is a condition, because a statement would read worse. Each
/// is a file and the name of the mutant.
const MUTANT_CONDITIONS: &[(&str, &str)] = &[];
/// The maximum length of [`MUTANT_CONDITIONS`].
const MAX_MUTANT_CONDITIONS: usize = 20;
/// The files that newcomers read first, in which every mutant is a statement.
const WITHOUT_CONDITIONS: [&str; 3] = ["/quorum/write.rs", "/quorum/read.rs", "/object.rs"];

/// Whether a file belongs to the core or its driver, apart from those that define `mutant!`.
fn is_core(source: &Source) -> bool {
    let in_driver = source.path.strip_prefix(DRIVER);
    (source.path.starts_with("protocol/src/") && source.path != MUTANTS)
        || in_driver.is_some_and(|path| path.starts_with("src/") && path != "src/lib.rs")
}

/// Returns the lines of a file that are not comments, trimmed, with their numbers.
fn code_lines(source: &Source) -> Vec<(usize, &str)> {
    let lines = (1..).zip(source.text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.starts_with("//")).collect()
}

/// Returns the text of every `mutant!` in a file, from the beginning of its first line to the end
/// of its last, with the number of the first.
fn mutant_statements(source: &Source) -> Vec<(usize, String)> {
    let lines = code_lines(source);
    let mut statements = Vec::new();
    for (at, (number, first)) in lines.iter().enumerate() {
        if !first.contains("mutant!") {
            continue;
        }
        let mut text = String::new();
        for (_, line) in &lines[at..] {
            text.push_str(line);
            text.push('\n');
            if text.matches('(').count() <= text.matches(')').count() {
                break;
            }
        }
        statements.push((*number, text));
    }
    statements
}

/// Returns the name in every `Mutant::Name.is_enabled()` of a file.
fn mutant_conditions(source: &Source) -> Vec<String> {
    let code: String = code_lines(source).into_iter().map(|(_, line)| line).collect();
    let calls = code.match_indices(".is_enabled()");
    let receivers = calls.filter_map(|(at, _)| code[..at].rsplit([':', ' ', '(', '!']).next());
    receivers.map(str::to_owned).collect()
}

/// In the core, a mutant is a short statement that a reader can skip. Longer code is in a module
/// `mutants`, and nothing else depends on the feature.
fn check_form_of_mutants(source: &Source) -> Vec<Complaint> {
    if !is_core(source) {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    let mut complain = |number: usize, what: &str| {
        complaints.push(format!("{}:{number}: {what}", source.path));
    };
    for (number, text) in mutant_statements(source) {
        let body = text.split_once(',').map_or("", |(_, body)| body);
        let body = body.lines().filter(|line| line.contains(char::is_alphanumeric));
        if !text.starts_with("mutant!(") || !text.ends_with(");\n") {
            complain(number, "mutant! must be a whole statement on lines of its own");
        } else if body.count() > MAX_MUTANT_LINES {
            complain(number, "this mutant is too long; move its code to `mod mutants`");
        }
    }
    let gate = format!("#[cfg({FEATURE})]");
    let lines = code_lines(source);
    for (at, (number, line)) in lines.iter().enumerate() {
        let next = lines.get(at + 1).map(|(_, next)| *next);
        let is_module = *line == gate && next == Some("mod mutants {");
        if (line.contains(FEATURE) && !is_module) || line.contains("HAS_MUTANTS") {
            complain(*number, "only `mod mutants` may depend on the feature; use mutant!");
        }
    }
    complaints
}

/// The mutants that are conditions in the core are exactly the `allowed` ones, and those are few.
fn check_mutant_conditions(sources: &[Source], allowed: &[(&str, &str)]) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    let mut unused = allowed.to_vec();
    for source in sources.iter().filter(|source| is_core(source)) {
        let path = source.path.as_str();
        let may_have_any = !WITHOUT_CONDITIONS.iter().any(|file| path.ends_with(file));
        for name in mutant_conditions(source) {
            let listed = unused.iter().position(|(file, of)| *file == path && *of == name);
            let is_listed = listed.map(|at| unused.remove(at)).is_some();
            if !is_listed || !may_have_any {
                complaints.push(format!("{path}: {name} is a condition; use mutant!"));
            }
        }
    }
    for (path, name) in unused {
        complaints.push(format!("{path} has no condition {name}; remove it from the exceptions"));
    }
    if allowed.len() > MAX_MUTANT_CONDITIONS {
        complaints.push(format!("at most {MAX_MUTANT_CONDITIONS} mutants may be conditions"));
    }
    complaints
}

/// Every mutant has a statement in the core, or a condition there or elsewhere.
fn check_mutants_have_sites(sources: &[Source]) -> Vec<Complaint> {
    let mut declared = Vec::new();
    let mut sites = BTreeSet::new();
    for source in sources.iter().filter(|source| source.path.contains("src/")) {
        if source.path == MUTANTS {
            let lines = source.text.lines().skip_while(|line| *line != "mutants! {");
            let lines = lines.take_while(|line| *line != "}").map(str::trim);
            let entries = lines.filter(|line| !line.starts_with("//"));
            declared.extend(entries.filter_map(|line| Some(line.split_once(" = ")?.0)));
            continue;
        }
        sites.extend(mutant_conditions(source));
        for (_, text) in mutant_statements(source) {
            sites.extend(text.split(['(', ',']).nth(1).map(|name| name.trim().to_owned()));
        }
    }
    if declared.is_empty() {
        return vec![format!("{MUTANTS} declares no mutants")];
    }
    let missing = declared.into_iter().filter(|name| !sites.contains(*name));
    missing.map(|name| format!("the mutant {name} changes nothing; add a mutant!")).collect()
}

/// The core links `std` only in tests, and in the part of [`MUTANTS`] that needs the feature.
fn check_core_links_no_std(source: &Source) -> Vec<Complaint> {
    if !source.path.starts_with("protocol/src/") || source.path.contains("/tests") {
        return Vec::new();
    }
    let gate = format!("#[cfg({FEATURE})]");
    let mut is_exempt = false;
    let mut previous = "";
    let mut complaints = Vec::new();
    for line in source.text.lines() {
        // Each item of the file is exempt or not as a whole, depending on its attribute.
        if line.starts_with(char::is_alphabetic) {
            is_exempt = previous == "#[cfg(test)]" || (source.path == MUTANTS && previous == gate);
        }
        if line.trim() == "extern crate std;" && !is_exempt {
            complaints.push(format!("{}: the core must not link std", source.path));
        }
        previous = line;
    }
    complaints
}

/// Tests enable debug assertions only in the package `cartwheel-protocol`.
fn check_debug_assertions_are_run(source: &Source) -> Vec<Complaint> {
    let path = &source.path;
    if ["protocol/src/", "protocol/tests/", file!()].iter().any(|start| path.starts_with(start)) {
        return Vec::new();
    }
    let words = ["debug_assert!", "debug_assert_", "debug_assertions"];
    code_lines(source)
        .into_iter()
        .filter(|(_, line)| words.iter().any(|word| line.contains(word)))
        .map(|(number, _)| format!("{path}:{number}: debug assertions are off here; use assert!"))
        .collect()
}

/// The variable that makes a test rewrite its golden file, and so pass.
const UPDATE: &str = "UPDATE_GOLDENFILES";

/// As in goldenscript, no other value than 1 does that.
fn check_only_1_updates_golden_files(source: &Source) -> Vec<Complaint> {
    let reads = [format!("var(\"{UPDATE}\")"), format!("var_os(\"{UPDATE}\")")];
    code_lines(source)
        .into_iter()
        .filter(|(_, line)| reads.iter().any(|it| line.contains(it)) && !line.contains("== \"1\""))
        .map(|(number, _)| format!("{}:{number}: compare {UPDATE} with \"1\"", source.path))
        .collect()
}

/// The public workflows list stages by name, so each must list every stage of its script.
fn check_stages_are_run(script: &str, workflow: &str) -> Vec<Complaint> {
    let lists = script.lines().filter(|line| line.starts_with("stages"));
    let lists = lists.filter_map(|line| line.split(['(', ')']).nth(1));
    let words: BTreeSet<&str> = workflow
        .lines()
        .map(|line| line.split_once("stages:").map_or(line, |(_, stages)| stages))
        .filter(|line| !line.contains([':', '#']))
        .flat_map(|line| line.split([' ', ',', '[', ']']))
        .collect();
    let missing = lists.flat_map(str::split_whitespace).filter(|stage| !words.contains(stage));
    // A job of its own runs cargo-deny.
    let missing = missing.filter(|stage| *stage != "licences");
    missing.map(|stage| format!("no public workflow runs the stage {stage}")).collect()
}

/// The page that must allow whatever a checker excuses.
const GUARANTEES: &str = "docs/explanation/guarantees.md";
/// What precedes a quotation of that page in a comment.
const CITATION: &str = "Guarantees: \"";

/// Checks that every quotation is on the page, and that every variant of an `enum Excuse` has one.
fn check_excuses_quote_guarantees(source: &Source, page: &str) -> Vec<Complaint> {
    let unwrap = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let page = unwrap(page);
    let comments = source.text.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
    let comments: Vec<_> = comments.map(|line| line.trim_start_matches(['/', '!'])).collect();
    let comments = unwrap(&comments.join(" "));
    let quotes = comments.split(CITATION).skip(1).filter_map(|rest| rest.split('"').next());
    let mut complaints: Vec<_> = quotes
        .filter(|quote| quote.split(' ').count() < 4 || !page.contains(quote))
        .map(|quote| format!("{}: {GUARANTEES} has no sentence with \"{quote}\"", source.path))
        .collect();
    let variants = source.text.lines().skip_while(|line| !line.ends_with("enum Excuse {")).skip(1);
    let mut is_cited = false;
    for line in variants.take_while(|line| *line != "}").map(str::trim) {
        if line.starts_with("//") {
            is_cited |= line.contains(CITATION);
        } else if !std::mem::take(&mut is_cited) {
            complaints.push(format!("{}: the excuse {line} must quote {GUARANTEES}", source.path));
        }
    }
    complaints
}

/// The page whose first table has the driver's duties and their tests.
const DUTIES: &str = "docs/reference/rules/storage.md";

/// Checks that every duty names tests of the node that exist, and are ignored only for a need.
fn check_duties_have_tests(page: &str, sources: &[Source]) -> Vec<Complaint> {
    let table = page.lines().skip_while(|line| !line.starts_with("| Duty |"));
    let rows: Vec<_> = table.take_while(|line| line.starts_with('|')).skip(2).collect();
    assert!(!rows.is_empty(), "{DUTIES} has no table of duties");

    let mut complaints = Vec::new();
    for name in rows.iter().filter_map(|row| row.split('|').nth(2)).flat_map(|it| it.split(',')) {
        let name = name.trim_matches([' ', '`']);
        let is_of_node = |it: &&Source| it.path.starts_with("node/") || it.path.starts_with(DRIVER);
        let mut of_node = sources.iter().filter(is_of_node);
        let found = of_node.find_map(|source| source.text.split_once(&format!("fn {name}(")));
        let attributes = found.and_then(|(before, _)| before.rsplit("\n\n").next());
        let attributes = attributes.map(|text| text.replace("#[ignore = \"needs ", ""));
        if attributes.is_none_or(|attributes| attributes.contains("#[ignore")) {
            complaints.push(format!("{DUTIES}: `{name}` is ignored, or no test of the node"));
        }
    }
    complaints
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn collect(dir: &Path, sources: &mut Vec<Source>) {
    let mut entries: Vec<_> =
        fs::read_dir(dir).expect("a folder of the tree").map(|e| e.expect("an entry")).collect();
    entries.sort_by_key(|entry| entry.path());
    for entry in entries {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        // Cargo and campaigns write only at the root. A module with one of these names is source.
        let is_output = dir == root() && (name == "target" || name == "store");
        if path.is_dir() && !name.starts_with('.') && !is_output {
            collect(&path, sources);
        } else if name.ends_with(".rs") {
            assert!(!path.is_symlink(), "{path:?} is a link, which git may check out as a file");
            let relative = path.strip_prefix(root()).expect("below the root");
            let path_text = relative.to_string_lossy().replace('\\', "/");
            let text = fs::read_to_string(&path).expect("a source is text");
            sources.push(Source { path: path_text, text });
        }
    }
}

#[test]
fn the_tree_is_tidy() {
    let mut sources = Vec::new();
    collect(&root(), &mut sources);
    assert!(sources.len() > 20, "the tree was not found");
    let mut complaints = Vec::new();
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("exists");
    complaints.extend(check_no_mutants_in_dependencies("the root", &manifest));
    let manifest: toml::Table = manifest.parse().expect("a Cargo.toml is TOML");
    for member in manifest["workspace"]["members"].as_array().expect("a list of members") {
        let member = member.as_str().expect("a path");
        let package = member.rsplit_once('/').map_or(member, |(_, name)| name);
        let manifest = fs::read_to_string(root().join(member).join("Cargo.toml")).expect("exists");
        complaints.extend(check_arrows(package, &manifest));
        complaints.extend(check_no_mutants_in_dependencies(member, &manifest));
    }
    let read = |script| fs::read_to_string(root().join(script)).expect("exists");
    let script = read(".ci/run") + &read(".ci/nightly");
    for (script, workflow) in
        [(".ci/run", ".github/workflows/ci.yml"), (".ci/nightly", ".github/workflows/nightly.yml")]
    {
        complaints.extend(check_stages_are_run(&read(script), &read(workflow)));
    }
    let guarantees = read(GUARANTEES);
    for source in &sources {
        complaints.extend(check_mutants_are_run(source, &script));
        complaints.extend(check_form_of_mutants(source));
        complaints.extend(check_core_links_no_std(source));
        complaints.extend(check_debug_assertions_are_run(source));
        complaints.extend(check_only_1_updates_golden_files(source));
        complaints.extend(check_only_the_core_names_messages(source));
        complaints.extend(check_excuses_quote_guarantees(source, &guarantees));
    }
    complaints.extend(check_mutant_conditions(&sources, MUTANT_CONDITIONS));
    complaints.extend(check_mutants_have_sites(&sources));
    complaints.extend(check_one_manual_hash(&sources));
    complaints.extend(check_reached(&sources));
    complaints.extend(check_duties_have_tests(&read(DUTIES), &sources));
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[test]
fn all_verified_crates_have_the_same_build_script() {
    let read = |path| fs::read_to_string(root().join(path)).expect("exists");
    assert_eq!(read("protocol/build.rs"), read("protocol/atomic/build.rs"));
    assert_eq!(read("protocol/build.rs"), read("protocol/driver/build.rs"));
}

fn source(path: &str, text: &str) -> Source {
    Source { path: path.to_owned(), text: text.to_owned() }
}

#[test]
fn an_arrow_against_the_design_is_found() {
    let manifest = "[dependencies]\ncartwheel-node = { path = \"../node\" }\nserde = \"1\"\n";
    assert_eq!(check_arrows("checker", manifest).len(), 1);
    assert_eq!(check_arrows("client", "[dependencies]\ncartwheel-protocol = \"1\"\n").len(), 0);
    for table in ["target.'cfg(unix)'.dependencies", "target.x86_64-unknown-none.dev-dependencies"]
    {
        let manifest = format!("[{table}]\ncartwheel-node.workspace = true\n");
        assert_eq!(check_arrows("checker", &manifest).len(), 1, "{table}");
    }
    let node = |kind: &str| format!("[{kind}]\ncartwheel-client.workspace = true\n");
    assert_eq!(check_arrows("node", &node("dependencies")).len(), 1, "a node links no client");
    assert_eq!(check_arrows("node", &node("dev-dependencies")).len(), 0);
    let renamed = "[build-dependencies]\nother = { package = \"cartwheel-node\", path = \"x\" }\n";
    assert_eq!(check_arrows("checker", renamed).len(), 1);
}

#[test]
fn mutants_in_a_dependency_are_found() {
    for manifest in [
        "[dependencies]\ncartwheel-model = { path = \"model\", features = [\"mutants\"] }",
        "[dev-dependencies.cartwheel-model]\nworkspace = true\n\
         features = [\n  \"x\",\n  \"mutants\",\n]",
        "[target.'cfg(unix)'.dependencies]\ncartwheel-model.features = [\n\"mutants\"\n]",
        "[workspace.dependencies]\ncartwheel-model = { path = \"model\", features = ['mutants'] }",
        "[features]\ndefault = [\n  \"mutants\",\n]",
        "[features]\ndefault = [\"cartwheel-model/mutants\"]",
    ] {
        assert_eq!(check_no_mutants_in_dependencies("x", manifest).len(), 1, "{manifest}");
    }
    let forwarded = "[features]\nmutants = [\"cartwheel-model/mutants\"]\n[dependencies]\n\
        cartwheel-model = { path = \"model\", features = [\"x\"] }\nserde.workspace = true";
    assert_eq!(check_no_mutants_in_dependencies("x", forwarded).len(), 0);
}

#[test]
fn a_message_that_is_named_outside_the_core_is_found() {
    for (path, complaints) in [("src/a.rs", 1), ("node/rpc/src/a.rs", 1), ("protocol/src/a.rs", 0)]
    {
        let named = source(path, "    Message::Put { .. } => {}\n");
        assert_eq!(check_only_the_core_names_messages(&named).len(), complaints, "{path}");
    }
    let other =
        source("node/src/shard.rs", "Input::Message { from, message }\nMessage::partition()\n");
    assert_eq!(check_only_the_core_names_messages(&other).len(), 0);
}

#[test]
fn a_debug_assertion_that_tests_would_skip_is_found() {
    let text = "debug_assert!(a);\ndebug_assert_eq!(a, b);\ncfg!(debug_assertions);\nassert!(a);";
    assert_eq!(check_debug_assertions_are_run(&source("protocol/atomic/src/a.rs", text)).len(), 3);
    assert_eq!(check_debug_assertions_are_run(&source("protocol/src/a.rs", text)).len(), 0);
}

#[test]
fn an_update_of_golden_files_by_any_value_is_found() {
    let text = format!("var_os(\"{UPDATE}\").is_some()\nvar(\"{UPDATE}\").unwrap() == \"1\"");
    assert_eq!(check_only_1_updates_golden_files(&source("a.rs", &text)).len(), 1);
}

#[test]
fn a_second_manual_hash_is_found() {
    let one = source("a.rs", "impl<T> Hash for Hashed<T> {\n");
    let two = source("b.rs", "impl Hash for Other {\n");
    assert_eq!(check_one_manual_hash(&[one, two]).len(), 1);
    assert_eq!(check_one_manual_hash(&[source("a.rs", "impl<T> Hash for Hashed<T> {\n")]).len(), 0);
}

#[test]
fn a_file_that_nothing_reaches_is_found() {
    let lib = source("a/src/lib.rs", "mod one;\npub mod two;\n");
    let tree = [
        lib,
        source("a/src/one.rs", ""),
        source("a/src/two/mod.rs", "pub(super) mod three;\n"),
        source("a/src/two/three.rs", ""),
        source("a/src/dead.rs", ""),
    ];
    assert_eq!(check_reached(&tree), ["a/src/dead.rs: no mod line reaches this file"]);
}

#[test]
fn a_test_of_mutants_that_is_not_run_is_found() {
    let gated = concat!("#[cfg(feature = ", "\"mutants\")]\n");
    let one = source("model/tests/mutants.rs", gated);
    let two = source("protocol/tests/membership/main.rs", gated);
    let script = "cargo test --test mutants --test cluster";
    assert_eq!(check_mutants_are_run(&one, script).len(), 0);
    assert_eq!(check_mutants_are_run(&two, script).len(), 1);
    let unit_test = format!("{gated}    #[test]\n");
    assert_eq!(check_mutants_are_run(&source("model/src/a.rs", &unit_test), script).len(), 1);
    assert_eq!(check_mutants_are_run(&source("model/src/a.rs", gated), script).len(), 0);
    assert_eq!(check_mutants_are_run(&source("model/tests/presets.rs", ""), script).len(), 0);
    let gated = concat!("#![cfg(feature = ", "\"mutants\")]\n");
    assert_eq!(check_mutants_are_run(&source("tests/mutant_build.rs", gated), script).len(), 1);
    assert_eq!(check_mutants_are_run(&source("tests/mutants.rs", gated), script).len(), 0);
    let without = concat!("#[cfg(not(feature = ", "\"mutants\"))]\n");
    assert_eq!(check_mutants_are_run(&source("tests/e2e/command.rs", without), script).len(), 0);
    let both = format!("{without}{gated}");
    assert_eq!(check_mutants_are_run(&source("tests/e2e/command.rs", &both), script).len(), 1);
}

#[test]
fn a_mutant_that_is_not_a_short_statement_is_found() {
    let complaints = |text: &str| check_form_of_mutants(&source("protocol/src/a.rs", text)).len();
    assert_eq!(complaints("    mutant!(A, let a = f(1));\n// see mutant!(A)\n"), 0);
    assert_eq!(complaints("mutant!(\nA,\nif a {\nreturn;\n}\n);\nb();\n"), 0);
    assert_eq!(complaints("mutant!(\nA,\nif a {\nb();\nreturn;\n}\n);\n"), 1);
    assert_eq!(complaints("None => mutant!(A, return),\n"), 1);
    assert_eq!(complaints("a(); mutant!(A, return);\n"), 1);
    assert_eq!(complaints("mutant!(A, return)\n"), 1);
}

#[test]
fn core_code_that_depends_on_the_feature_is_found() {
    let complaints = |path, text: &str| check_form_of_mutants(&source(path, text)).len();
    let function = format!("#[cfg({FEATURE})]\nfn broken() {{}}\n");
    let module = format!("#[cfg({FEATURE})]\nmod mutants {{\n}}\n");
    assert_eq!(complaints("protocol/src/a.rs", &function), 1);
    assert_eq!(complaints("protocol/src/a.rs", "if HAS_MUTANTS {\n"), 1);
    assert_eq!(complaints("protocol/src/a.rs", &module), 0);
    assert_eq!(complaints(MUTANTS, &function), 0);
}

#[test]
fn a_mutant_condition_that_is_not_allowed_is_found() {
    let complaints = |path, count: usize, listed: usize| {
        let sources = [source(path, &"if !Mutant::A.is_enabled() {}\n".repeat(count))];
        check_mutant_conditions(&sources, &vec![(path, "A"); listed]).len()
    };
    assert_eq!(complaints("protocol/src/a.rs", 20, 20), 0);
    assert_eq!(complaints("protocol/src/a.rs", 2, 1), 1);
    assert_eq!(complaints("protocol/src/a.rs", 0, 1), 1);
    assert_eq!(complaints("protocol/src/a.rs", 21, 21), 1);
    assert_eq!(complaints("protocol/src/replica/coordinator/quorum/write.rs", 1, 1), 1);
    assert_eq!(complaints("model/src/a.rs", 1, 0), 0);
}

#[test]
fn a_mutant_without_a_site_is_found() {
    let tree = [
        source(MUTANTS, "mutants! {\n    /// D = 1.\n    A = 1,\n    B = 2,\n    C = 3,\n}\n"),
        source("protocol/src/a.rs", "mutant!(\n    A,\n    return\n);\n// mutant!(C, return);\n"),
        source("model/src/a.rs", "if Mutant::B.is_enabled() {}\ncaught(Mutant::C);\n"),
    ];
    assert_eq!(check_mutants_have_sites(&tree), ["the mutant C changes nothing; add a mutant!"]);
    assert_eq!(check_mutants_have_sites(&tree[1..]).len(), 1);
}

#[test]
fn std_in_the_core_is_found() {
    let complaints = |path, attribute: &str| {
        let text = format!("{attribute}\nmod a {{\n    extern crate std;\n}}\n");
        check_core_links_no_std(&source(path, &text)).len()
    };
    let gate = format!("#[cfg({FEATURE})]");
    assert_eq!(complaints(MUTANTS, &gate), 0);
    assert_eq!(complaints(MUTANTS, ""), 1);
    assert_eq!(complaints("protocol/src/a.rs", &gate), 1);
    assert_eq!(complaints("protocol/src/a.rs", "#[cfg(test)]"), 0);
}

#[test]
fn a_stage_that_no_workflow_runs_is_found() {
    let script = "stages=(format docs)\nstages+=(loom)\n";
    assert_eq!(check_stages_are_run(script, "- { stages: format loom }\n[docs]").len(), 0);
    assert_eq!(check_stages_are_run(script, "- { group: docs, stages: format }\n# loom").len(), 2);
}

#[test]
fn an_excuse_that_the_guarantees_do_not_allow_is_found() {
    let complaints = |comment: &str| {
        let text = format!("enum Excuse {{\n    /// {comment}\n    Rain,\n}}\n");
        check_excuses_quote_guarantees(&source("a.rs", &text), "Writes fail\nif it rains.").len()
    };
    assert_eq!(complaints("Guarantees: \"Writes fail if\n    /// it rains.\""), 0);
    assert_eq!(complaints("Guarantees: \"Writes fail if it snows.\""), 1);
    assert_eq!(complaints("Guarantees: \"Writes\""), 1);
    assert_eq!(complaints("It rains."), 1);
}

#[test]
fn a_duty_whose_test_is_missing_or_ignored_is_found() {
    let sources = [source("node/tests/a.rs", "#[ignore]\nfn slow() {}\n\n#[test]\nfn runs() {}")];
    for (tests, expected) in [("`runs`", 0), ("`runs`, `slow`, `gone`", 2), ("", 1)] {
        let page = format!("| Duty | Tests |\n| --- | --- |\n| Sync. | {tests} |");
        assert_eq!(check_duties_have_tests(&page, &sources).len(), expected, "{tests}");
    }
}
