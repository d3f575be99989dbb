//! Links in Markdown, and the manual's paths in all other files, lead to a file and its heading.

use std::fs;
use std::path::Path;

use super::{files, read, root};

/// Other directories of a checkout are the user's, such as the project of the tutorial.
const DIRECTORIES: [&str; 8] =
    [".ci", "docker", "docs", "k8s", "kvstore-wasm", "modules", "node", "sdk"];
/// These name pages of earlier releases, or made-up ones.
const EXEMPT: [&str; 4] =
    ["released/served.rs", "recipes/released.rs", "manual/links.rs", "site/test_site.py"];

/// The lines outside blocks of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
}

fn exists(base: &Path, link: &str) -> bool {
    let Some((file, wanted)) = link.split_once('#') else { return base.join(link).exists() };
    let page = fs::read_to_string(base.join(file)).unwrap_or_default();
    let mut headings = prose(&page).filter(|line| line.starts_with('#'));
    headings.any(|line| anchor(line.trim_start_matches('#')) == wanted)
}

/// The targets of a page's links and pictures, except URLs.
fn links(page: &str) -> Vec<String> {
    let text = prose(page).collect::<Vec<_>>().join("\n");
    let without_code = |paragraph: &str| paragraph.split('`').step_by(2).collect::<String>();
    let text: String = text.split("\n\n").map(without_code).collect();
    let inline = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    let defined = prose(page).filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    inline.chain(defined).filter(|link| !link.contains(':')).map(Into::into).collect()
}

/// Paths of pages in any text. Messages name a heading like this: `(docs/a.md, A heading)`.
fn mentions(text: &str) -> Vec<String> {
    let is_in_path = |letter: char| letter.is_alphanumeric() || "/.-_#".contains(letter);
    let mention = |(at, _)| {
        let (before, rest) = text.split_at(at);
        let (path, after) = rest.split_at(rest.find(|it| !is_in_path(it)).unwrap_or(rest.len()));
        if !path.contains(".md") || before.trim_end_matches(is_in_path).ends_with("https:") {
            return None;
        }
        let heading = after.strip_prefix(',').filter(|_| before.ends_with('('));
        let Some((heading, _)) = heading.and_then(|rest| rest.split_once(')')) else {
            return Some(path.trim_end_matches(['.', '#']).to_owned());
        };
        // A string or a comment can continue on the next line.
        let words = heading.split_whitespace().map(anchor).filter(|word| !word.is_empty());
        Some(format!("{path}#{}", words.collect::<Vec<_>>().join("-")))
    };
    text.match_indices("docs/").filter_map(mention).collect()
}

fn broken(root: &Path, file: &Path) -> Vec<String> {
    let Ok(text) = fs::read_to_string(file) else { return Vec::new() };
    let mut broken = mentions(&text);
    broken.retain(|path| !exists(root, path));
    if file.extension().is_some_and(|extension| extension == "md") {
        broken.extend(links(&text).into_iter().filter(|link| {
            let own = file.file_name().filter(|_| link.starts_with('#')).unwrap_or_default();
            !exists(file.parent().unwrap(), &format!("{}{link}", own.display()))
        }));
    }
    broken
}

#[test]
fn no_link_is_broken() {
    let top = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().path());
    let top = top.filter(|it| it.ends_with("Makefile") || it.extension() == Some("md".as_ref()));
    let all = top.chain(DIRECTORIES.iter().flat_map(|dir| files(&root().join(dir))));
    let mut found = Vec::new();
    for file in all.filter(|file| !EXEMPT.iter().any(|exempt| file.ends_with(exempt))) {
        let name = file.strip_prefix(root()).unwrap().display();
        found.extend(broken(root(), &file).iter().map(|link| format!("{name}: {link}")));
    }
    assert!(found.is_empty(), "these lead nowhere:\n{}", found.join("\n"));
}

#[test]
fn the_index_lists_every_page() {
    let (docs, listed) = (root().join("docs"), links(&read("docs/README.md")));
    let mut pages = files(&docs);
    pages.retain(|page| page.extension() == Some("md".as_ref()) && *page != docs.join("README.md"));
    pages.retain(|page| !listed.iter().any(|link| docs.join(link) == *page));
    assert!(pages.is_empty(), "docs/README.md lacks {pages:?}");
}

#[test]
fn missing_files_and_headings_are_found() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir(root.path().join("docs")).unwrap();
    let broken_in = |name: &str, text: &str| {
        fs::write(root.path().join(name), text).unwrap();
        broken(root.path(), &root.path().join(name))
    };
    let page = "# A `lost` node?\n```sh\n# comment [x](code)\n```\n`[x](code)` [x](https://a.b)\n\
                [x](#a-lost-node) [x](a.md#a-lost-node) [two\nlines](#comment) ![x](b.png)";
    assert_eq!(broken_in("docs/a.md", page), ["#comment", "b.png"]);
    let source = "(docs/a.md, A lost \\\n node) (docs/a.md, Gone) docs/a.md#no See docs/b.md.";
    assert_eq!(broken_in("a.rs", source), ["docs/a.md#gone", "docs/a.md#no", "docs/b.md"]);
}
