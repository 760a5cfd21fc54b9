//! Documentation checks: relative links and anchors resolve, the indexes list every page, and
//! `.ci/docs` notices a shell block that fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Write as _, stderr},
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

/// Whether `.ci/docs` can run on this machine. If not, prints the reason.
fn can_run_blocks() -> bool {
    let has = |program| {
        Command::new(program).arg("--version").output().is_ok_and(|output| output.status.success())
    };
    let programs = ["bash", "ps", "setsid", "timeout"];
    let can_run = cfg!(target_os = "linux") && programs.into_iter().all(has);
    if !can_run {
        // libtest hides what a passing test prints with `eprintln!`.
        writeln!(stderr(), "skipped: .ci/docs needs Linux with {}", programs.join(", "))
            .expect("standard error is open");
    }
    can_run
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
fn only_marked_blocks_run_and_they_share_a_shell() {
    if !can_run_blocks() {
        return;
    }
    let page = "```sh test\nx=1\n```\n```sh nightly\nfalse\n```\n```sh\nfalse\n```\n\
        ```sh test exit=1\nfalse\ntrue\nfalse\n```\n\
        ```sh test\n[ $x = 1 ]\ncartwheel --version\n```\n";
    let output = run_blocks(page, "1m");
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
fn failing_block_is_named_and_its_processes_are_stopped() {
    if !can_run_blocks() {
        return;
    }
    for (block, timeout, error) in [
        ("\nfalse; true", "1m", "page.md:4: this block exited with 1"),
        ("\nfalse && true", "1m", "page.md:4: this block exited with 1"),
        (" exit=1\ntrue", "1m", "page.md:4: this block exited with 1"),
        (" exit=2\nfalse; (exit 2)", "1m", "page.md:4: this block exited with 1"),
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
