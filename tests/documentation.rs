//! Documentation checks: relative links and anchors resolve, the indexes list every page, excerpts
//! match the code, and `.ci/docs` notices a shell block that fails.

mod isolation;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::{Command, Output},
};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The index for readers, and the one for mdBook.
const INDEXES: [&str; 2] = ["docs/README.md", "docs/SUMMARY.md"];

/// The text of each Markdown file, by its path from the repository's root.
type Pages = BTreeMap<String, String>;

/// Returns the lines outside fenced code blocks, with their line numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !is_fence && !in_code
    })
}

/// Returns the targets of relative links, images and link definitions, with their line numbers.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (number, line) in prose(text) {
        let without_code: String = line.split('`').step_by(2).collect();
        let inline = without_code.split("](").skip(1).filter_map(|s| s.split([')', ' ']).next());
        let definition = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        let defined = definition.and_then(|(_, rest)| rest.strip_prefix(": "));
        let relative = inline.chain(defined).filter(|target| !target.contains("://"));
        links.extend(relative.map(|target| (number, target.to_owned())));
    }
    links
}

/// Returns the anchors that GitHub generates for a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let mut slug = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// Resolves a link on `page` to a path from the root. Returns `None` if it leaves the repository.
fn resolve(page: &str, link: &str) -> Option<String> {
    let mut path: Vec<&str> = page.split('/').collect();
    if !link.is_empty() {
        path.pop();
    }
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = path.pop()?,
            name => path.push(name),
        }
    }
    Some(path.join("/"))
}

fn broken_links(pages: &Pages, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut complaints = Vec::new();
    for (page, text) in pages {
        for (line, link) in links(text) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let Some(path) = resolve(page, file).filter(|path| exists(path)) else {
                complaints.push(format!("{page}:{line}: no such file: {link}"));
                continue;
            };
            let lacks_anchor = |target: &String| !anchors(target).contains(anchor);
            if !anchor.is_empty() && pages.get(&path).is_some_and(lacks_anchor) {
                complaints.push(format!("{page}:{line}: no such heading: {link}"));
            }
        }
    }
    complaints
}

fn unlisted_pages(pages: &Pages, index: &str) -> Vec<String> {
    let listed: BTreeSet<String> =
        links(&pages[index]).iter().filter_map(|(_, link)| resolve(index, link)).collect();
    pages
        .keys()
        .filter(|page| page.starts_with("docs/") && !INDEXES.contains(&page.as_str()))
        .filter(|page| !listed.contains(*page))
        .map(|page| format!("{index} does not list {page}"))
        .collect()
}

/// Reads the Markdown files below `dir`, except in hidden directories and in generated output.
fn read_pages(dir: &Path, pages: &mut Pages) {
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("a directory entry").path();
        let relative = path.strip_prefix(ROOT).expect("below the root").to_string_lossy();
        let is_output = ["target", "store", "dev-data"].contains(&&*relative);
        if is_output || relative.starts_with('.') || relative.ends_with("node_modules") {
            continue;
        }
        if path.is_dir() {
            read_pages(&path, pages);
        } else if relative.ends_with(".md") {
            pages.insert(relative.into_owned(), fs::read_to_string(&path).expect("UTF-8 text"));
        }
    }
}

#[test]
fn links_resolve_and_every_page_is_listed() {
    let root = Path::new(ROOT);
    let mut pages = Pages::new();
    read_pages(root, &mut pages);
    let mut complaints = broken_links(&pages, |path| root.join(path).exists());
    complaints.extend(INDEXES.iter().flat_map(|index| unlisted_pages(&pages, index)));
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

fn pages(files: &[(&str, &str)]) -> Pages {
    files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
}

#[test]
fn broken_links_and_anchors_are_found() {
    let linking = "# Top\n\
        [a](../b.md#the-w--1-rule) [b](../b.md#top-1) [c](#top) [d](https://example.com/x.md)\n\
        `[code](gone.md)`\n```\n[code](gone.md)\n```\n\
        [`e`](../b.md) ![f](gone.png)\n\
        [g](../b.md#comment) [h](../../b.md)\n\
        [i]: b.md\n";
    let linked = "# Top\n## The `W` − 1 rule\n## Top\n```sh\n# comment\n```\n";
    let pages = pages(&[("docs/a.md", linking), ("b.md", linked)]);
    assert_eq!(
        broken_links(&pages, |path| pages.contains_key(path)),
        [
            "docs/a.md:7: no such file: gone.png",
            "docs/a.md:8: no such heading: ../b.md#comment",
            "docs/a.md:8: no such file: ../../b.md",
            "docs/a.md:9: no such file: b.md",
        ]
    );
}

#[test]
fn unlisted_page_is_found() {
    let index = "docs/README.md";
    let pages = pages(&[(index, "[a](x/a.md)"), ("docs/x/a.md", ""), ("docs/x/b.md", "")]);
    assert_eq!(unlisted_pages(&pages, index), ["docs/README.md does not list docs/x/b.md"]);
}

/// Runs `.ci/docs` on one page. This returns only when no process has the output pipes open, so a
/// background process that outlives the page shows up in the output.
fn run_blocks(page: &str, timeout: &str) -> Output {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("page.md"), page).expect("a writable directory");
    Command::new(Path::new(ROOT).join(".ci/docs"))
        .args([env!("CARGO_BIN_EXE_cartwheel"), "page.md"])
        .env("PAGE_TIMEOUT", timeout)
        .current_dir(dir.path())
        .output()
        .expect("the script starts")
}

#[test]
#[ignore = "needs GNU tools"]
fn only_marked_blocks_run_and_they_share_a_shell() {
    let page = "```sh test\nx=1\n```\n```sh nightly\nfalse\n```\n```sh\nfalse\n```\n\
        ```sh test exit=1\nfalse\ntrue\nfalse\n```\n\
        ```sh test\n[ $x = 1 ]\ncartwheel --version\n```\n";
    let output = run_blocks(page, "1m");
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
#[ignore = "needs GNU tools"]
fn block_without_its_program_is_reported_as_skipped() {
    let output = run_blocks("```sh test needs=no-such-program\nfalse\n```\n", "1m");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("skipped: the blocks that need no-such-program"), "{output:?}");
}

#[test]
#[ignore = "needs GNU tools"]
fn failing_block_is_named_and_its_processes_are_stopped() {
    for (block, timeout, error) in [
        ("\nfalse; true", "1m", "page.md:4: this block exited with 1"),
        ("\nfalse && true", "1m", "page.md:4: this block exited with 1"),
        (" exit=1\ntrue", "1m", "page.md:4: this block exited with 1"),
        (" exit=2\nfalse; (exit 2)", "1m", "page.md:4: this block exited with 1"),
        (" needs=sh\nfalse; true", "1m", "page.md:4: this block exited with 1"),
        (" exit=1 needs=sh\ntrue", "1m", "page.md:4: this block exited with 1"),
        ("\nwait", "2s", "this block timed out"),
    ] {
        let page =
            format!("```sh test\n(sleep 30 && echo survived) &\n```\n```sh test{block}\n```\n");
        let output = run_blocks(&page, timeout);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("survived"), "{output:?}");
    }
}

#[test]
fn rust_in_the_readme_is_an_excerpt_of_a_doctest() {
    let (_, rest) = include_str!("../README.md").split_once("```rust\n").expect("a block");
    let (block, _) = rest.split_once("```").expect("the block ends");
    let doctest = include_str!("../node/client/src/lib.rs").replace("//! ", "").replace("//!", "");
    assert!(doctest.contains(block), "the client's example no longer has:\n{block}");
}

/// Returns the source of each function called `name`. It relies on rustfmt's indentation.
fn functions<'a>(source: &'a str, name: &str) -> Vec<&'a str> {
    let mut functions = Vec::new();
    for (at, keyword_and_name) in source.match_indices(&format!("fn {name}")) {
        let rest = &source[at + keyword_and_name.len()..];
        if rest.starts_with(['(', '<']) {
            let line = source[..at].rsplit('\n').next().unwrap_or_default();
            let indent = " ".repeat(line.len() - line.trim_start().len());
            functions.extend(rest.split(&format!("\n{indent}}}")).next());
        }
    }
    functions
}

/// Removes indentation, blank lines, comments and mutants. Each line gets a newline on both sides,
/// so that a search matches only whole lines.
fn bare_code(code: &str) -> String {
    let mut bare = String::new();
    for line in code.lines().map(str::trim) {
        if !line.is_empty() && !line.starts_with("//") && !line.starts_with("mutant!") {
            bare.extend(["\n", line, "\n"]);
        }
    }
    bare
}

/// Returns whether `function` contains `excerpt`, in which `// …` stands for any lines.
fn has_excerpt(function: &str, excerpt: &str) -> bool {
    let function = bare_code(function);
    let mut rest = function.as_str();
    for part in excerpt.split("// …") {
        let Some((_, after)) = rest.split_once(&bare_code(part)) else { return false };
        rest = after;
    }
    true
}

/// Checks that each link whose text is code names a function of the linked file, and that each code
/// block is an excerpt of the function that was linked last.
fn stale_excerpts(page: &str, read: impl Fn(&str) -> String) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut name = "";
    let mut source = String::new();
    let mut parts = page.split("```");
    while let Some(text) = parts.next() {
        for (label, rest) in text.split("[`").filter_map(|link| link.split_once("`](")) {
            let (file, _) = rest.split_once(')').expect("the link ends");
            name = label.rsplit(':').next().unwrap_or(label);
            source = read(file);
            if functions(&source, name).is_empty() {
                complaints.push(format!("{file} has no function {name}"));
            }
        }

        let Some(block) = parts.next() else { break };
        let (_language, excerpt) = block.split_once('\n').expect("the fence ends");
        if !functions(&source, name).iter().any(|function| has_excerpt(function, excerpt)) {
            complaints.push(format!("{name} no longer has:\n{excerpt}"));
        }
    }
    complaints
}

#[test]
fn tour_quotes_the_functions_that_it_links() {
    let dir = Path::new(ROOT).join("docs/explanation");
    let read = |file: &str| fs::read_to_string(dir.join(file)).expect(file);
    let complaints = stale_excerpts(&read("tour.md"), read);
    assert!(complaints.is_empty(), "update docs/explanation/tour.md:\n{}", complaints.join("\n"));
}

#[test]
fn stale_excerpt_is_found() {
    let source = "fn put() {\n  a();\n  // Why.\n  b();\n  c();\n}\nfn put_ok() {\n  d();\n}\n";
    let check = |page: &str| stale_excerpts(page, |_| source.to_owned());
    let quote = |code: &str| check(&format!("[`A::put`](a.rs)\n```rust\n{code}\n```\n"));
    for current in ["a();\nb();", "a();\n// …\nc();"] {
        assert!(quote(current).is_empty(), "{current}");
    }
    for stale in ["a()", "d();", "a();\nc();", "c();\n// …\na();"] {
        assert_eq!(quote(stale), [format!("put no longer has:\n{stale}\n")]);
    }
    assert_eq!(check("[`get`](a.rs)"), ["a.rs has no function get"]);
}
