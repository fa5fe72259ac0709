//! `cargo xtask book`: builds the manuals in `docs/` with mdBook, and checks the result.
//!
//! Each product has its own book, so that its table of contents and its search show only its own pages. The books are
//! nested like their sources, which keeps relative links between them valid.
//!
//! The repository has only an index of each generated reference, and the books have the full page in its place. A link's
//! anchor must exist in both: [`links::check`] reads the index, and [`check_links`] reads the full page.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use crate::links::{self, Site};
use crate::markdown::Page;
use crate::workspace::{self, Workspace};

/// The title of each book and its directory below `docs/`. The outer book is first, because mdBook empties its destination.
const BOOKS: [(&str, &str); 2] = [("Zabra", ""), ("Corral", "corral/")];
/// The pages for contributors. They are in no book, and `ARCHITECTURE.md` lists them.
const INTERNALS: &str = "docs/internals/";
/// The generated references. Tests write them with `zabra_testkit::check_reference`, so the products need not contain their
/// generators.
const REFERENCES: [&str; 5] = [
    "docs/reference/commands.md",
    "docs/reference/configuration.md",
    "docs/corral/commands.md",
    "docs/corral/reference/api-commands.md",
    "docs/corral/settings-reference.md",
];
const SUMMARY: &str = "SUMMARY.md";
/// A longer guide shows several tasks, or rare cases that belong in a reference page.
const GUIDE_WORDS_MAX: usize = 1600;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// The URL of the repository's files, for the links that leave the manual. Defaults to this checkout.
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
    /// Keep the short indexes in place of the generated references, so that nothing has to be compiled.
    #[arg(long)]
    no_references: bool,
}

impl Args {
    pub(crate) const NO_REFERENCES: Self = Self { source_url: None, no_references: true };
}

pub(crate) fn build(workspace: &Workspace, args: &Args) -> Result<()> {
    let local = || format!("file://{}", workspace.root().display()).replace(' ', "%20");
    let source_url = args.source_url.clone().unwrap_or_else(local);
    let source_url = source_url.trim_end_matches('/');
    let read = |file: &str| {
        fs::read_to_string(workspace.root().join(file)).with_context(|| format!("cannot read {file}"))
    };
    let files = links::files(workspace)?;
    check_internals(&files, &read("ARCHITECTURE.md")?)?;
    let mut references = if args.no_references { BTreeMap::new() } else { generate_references(workspace)? };

    let (source, html) = (workspace.target().join("book-source"), workspace.target().join("book"));
    for (title, directory) in BOOKS {
        if source.exists() {
            fs::remove_dir_all(&source)?;
        }
        let root = format!("docs/{directory}");
        let mut pages = BTreeMap::new();
        for file in files.iter().filter(|file| book_of(file) == Some(directory)) {
            let name = &file[root.len()..];
            let copy = source.join("src").join(name);
            fs::create_dir_all(copy.parent().unwrap_or(&source))?;
            if name.ends_with(".md") {
                let text = references.remove(file.as_str()).map_or_else(|| read(file), Ok)?;
                fs::write(copy, with_book_links(Path::new(file), &text, source_url))?;
                pages.insert(name.to_owned(), text);
            } else if name != "book.toml" {
                fs::copy(workspace.root().join(file), copy)?;
            }
        }
        let guides = check_contents(&root, &pages)?;
        fs::write(source.join("book.toml"), read("docs/book.toml")?)?;
        fs::write(source.join("src/book.css"), read("docs/book.css")?)?;
        run_mdbook(workspace, title, &source, &html.join(directory))?;

        let words: usize = pages.values().map(|text| text.split_whitespace().count()).sum();
        let median = guides.get(guides.len() / 2).copied().unwrap_or_default();
        eprintln!(
            "{title}: {} pages and {words} words; the median of the {} guides has {median}",
            pages.len(),
            guides.len()
        );
    }
    check_links(&html)?;
    eprintln!("the manual is in {}", html.join("index.html").display());
    Ok(())
}

/// Returns the full text of each of [`REFERENCES`].
fn generate_references(workspace: &Workspace) -> Result<BTreeMap<&'static str, String>> {
    let directory = tempfile::tempdir()?;
    // A narrower selection of packages would change their features, and compile again what the gate's tests have built.
    workspace.with_env("ZABRA_REFERENCES", directory.path()).run("cargo xtask test reference_index")?;
    let read = |page| {
        let text = fs::read_to_string(directory.path().join(page));
        Ok((page, text.with_context(|| format!("no test named *reference_index* has generated {page}"))?))
    };
    REFERENCES.into_iter().map(read).collect()
}

/// Returns the directory of the book that contains `file`.
fn book_of(file: &str) -> Option<&'static str> {
    let name = file.strip_prefix("docs/").filter(|_| !file.starts_with(INTERNALS))?;
    BOOKS.into_iter().map(|(_, directory)| directory).rfind(|directory| name.starts_with(directory))
}

fn run_mdbook(workspace: &Workspace, title: &str, source: &Path, html: &Path) -> Result<()> {
    let mut mdbook = workspace.command("mdbook build --dest-dir");
    mdbook.arg(html).arg(source).env("MDBOOK_BOOK__TITLE", title).env("MDBOOK_LOG", "warn");
    let output =
        mdbook.stdout(Stdio::inherit()).output().with_context(|| workspace::cannot_start(&mdbook))?;
    // mdBook only warns about text such as `<zxid>`, which it takes for a tag and hides.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && warnings.is_empty(), "mdbook reports on {title}'s book:\n{warnings}");
    Ok(())
}

/// Rewrites the links that work on GitHub but not in a book: those to files outside the books, and those to a README,
/// which mdBook renames.
fn with_book_links(file: &Path, text: &str, source_url: &str) -> String {
    let mut rewritten = text.to_owned();
    for (_, url) in Page::parse(text).links {
        let (path, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
        let Some(target) = links::resolve(file, path).filter(|_| !path.contains(':')) else { continue };
        let new = if book_of(&target.to_string_lossy()).is_none() {
            format!("{source_url}/{}{anchor}", target.display())
        } else if let Some(directory) = path.strip_suffix("README.md").filter(|_| !file.ends_with(SUMMARY)) {
            format!("{directory}index.md{anchor}")
        } else {
            continue;
        };
        rewritten = rewritten.replace(&format!("]({url})"), &format!("]({new})"));
    }
    rewritten
}

fn check_internals(files: &[String], architecture: &str) -> Result<()> {
    let links = Page::parse(architecture).links;
    let is_listed = |file: &str| links.iter().any(|(_, url)| url == file);
    let missing: Vec<&str> = files
        .iter()
        .map(String::as_str)
        .filter(|file| file.starts_with(INTERNALS) && !is_listed(file))
        .collect();
    ensure!(missing.is_empty(), "ARCHITECTURE.md does not list {}", missing.join(", "));
    Ok(())
}

/// Checks that the table of contents of the book in `root` lists every page and that no guide is too long. Returns the
/// guides' numbers of words, sorted. All pages are guides, except those in a part for references.
fn check_contents(root: &str, pages: &BTreeMap<String, String>) -> Result<Vec<usize>> {
    let summary = pages.get(SUMMARY).with_context(|| format!("{root}{SUMMARY} is missing"))?;
    let mut is_guide = BTreeMap::from([(SUMMARY.to_owned(), false)]);
    for part in summary.split("\n# ") {
        let title = part.lines().next().unwrap_or_default().to_lowercase();
        let has_guides = !title.contains("reference");
        is_guide.extend(Page::parse(part).links.into_iter().map(|(_, page)| (page, has_guides)));
    }
    let (mut guides, mut faults) = (Vec::new(), Vec::new());
    for (name, text) in pages {
        let words = text.split_whitespace().count();
        match is_guide.get(name) {
            None => faults.push(format!("{root}{name} is not listed in {root}{SUMMARY}")),
            Some(true) if words > GUIDE_WORDS_MAX => faults.push(format!(
                "{root}{name} has {words} words, but a guide may have {GUIDE_WORDS_MAX}; split it by task, or move \
                 rare cases to a reference page"
            )),
            Some(true) => guides.push(words),
            Some(false) => {}
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    guides.sort_unstable();
    Ok(guides)
}

/// Checks the links of the rendered pages, because mdBook and GitHub derive anchors by their own rules.
fn check_links(html: &Path) -> Result<()> {
    let (mut site, mut pending) = (Site::default(), vec![PathBuf::new()]);
    while let Some(relative) = pending.pop() {
        let path = html.join(&relative);
        if path.is_dir() {
            for entry in fs::read_dir(path)? {
                pending.push(relative.join(entry?.file_name()));
            }
        } else {
            let is_page = relative.extension().is_some_and(|extension| extension == "html");
            let page = is_page.then(|| fs::read_to_string(path)).transpose()?;
            site.add_page(relative, page.as_deref().map(Page::parse_html));
        }
    }
    let broken = site.broken_links();
    ensure!(broken.is_empty(), "broken links in {}:\n{}", html.display(), broken.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_leave_the_manual_or_name_a_readme_are_rewritten() {
        let text =
            "[a](../../crates/zab) [b](../../README.md#limits) [c](../README.md) [d](tls.md#keys) [e](#top)";
        assert_eq!(
            with_book_links(Path::new("docs/operate/sasl.md"), text, "https://host/main"),
            "[a](https://host/main/crates/zab) [b](https://host/main/README.md#limits) [c](../index.md) \
             [d](tls.md#keys) [e](#top)"
        );
    }

    #[test]
    fn links_to_internals_leave_the_book_and_links_to_the_other_book_stay_relative() {
        let text = "[a](../internals/zab.md#epochs) [b](../operate/tls.md) [c](../README.md)";
        assert_eq!(
            with_book_links(Path::new("docs/corral/hosts.md"), text, "https://host"),
            "[a](https://host/docs/internals/zab.md#epochs) [b](../operate/tls.md) [c](../index.md)"
        );
    }

    #[test]
    fn each_page_belongs_to_at_most_one_book() {
        let files = ["docs/operate/tls.md", "docs/corral/vms.md", "docs/internals/zab.md", "README.md"];
        assert_eq!(files.map(book_of), [Some(""), Some("corral/"), None, None]);
    }

    #[test]
    fn unlisted_internals_are_reported() {
        let files = ["docs/internals/a.md", "docs/internals/b.md", "docs/c.md"].map(str::to_owned);
        let error = check_internals(&files, "[A](docs/internals/a.md)").unwrap_err();
        assert_eq!(error.to_string(), "ARCHITECTURE.md does not list docs/internals/b.md");
    }

    #[test]
    fn unlisted_pages_and_long_guides_are_reported() {
        let summary = "# Summary\n\n# Guides\n\n- [A](a.md)\n\n# Zabra reference\n\n- [B](b.md)\n";
        let check = |page: &str, words: usize| {
            let pages = [(SUMMARY.to_owned(), summary.to_owned()), (page.to_owned(), "word ".repeat(words))];
            check_contents("docs/", &pages.into()).map_err(|error| error.to_string())
        };
        assert_eq!(check("a.md", 1600), Ok(vec![1600]));
        assert_eq!(check("b.md", 5000), Ok(vec![]));
        assert!(check("a.md", 1601).unwrap_err().contains("a.md has 1601 words"));
        assert!(check("c.md", 1).unwrap_err().contains("c.md is not listed"));
    }
}
