//! `cargo xtask book`: builds the manual in `docs/` with mdBook, and checks the result.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use crate::links::{self, Site};
use crate::markdown::Page;
use crate::workspace::{self, Workspace};

const SUMMARY: &str = "SUMMARY.md";
/// A longer guide shows several tasks, or rare cases that belong in a reference page.
const GUIDE_WORDS_MAX: usize = 1200;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// The URL of the repository's files, for the links that leave the manual. Defaults to this checkout.
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
}

pub(crate) fn build(workspace: &Workspace, args: &Args) -> Result<()> {
    let local = || format!("file://{}", workspace.root().display()).replace(' ', "%20");
    let source_url = args.source_url.clone().unwrap_or_else(local);
    let (source, html) = (workspace.target().join("book-source"), workspace.target().join("book"));
    if source.exists() {
        fs::remove_dir_all(&source)?;
    }
    let mut pages = BTreeMap::new();
    for file in links::files(workspace)? {
        let Some(name) = file.strip_prefix("docs/") else { continue };
        let mut content = fs::read(workspace.root().join(&file))?;
        if name.ends_with(".md") {
            let text = String::from_utf8(content).with_context(|| format!("{file} is not UTF-8"))?;
            content = with_book_links(Path::new(&file), &text, source_url.trim_end_matches('/')).into();
            pages.insert(name.to_owned(), text);
        }
        let copy = if name == "book.toml" { source.join(name) } else { source.join("src").join(name) };
        fs::create_dir_all(copy.parent().unwrap_or(&source))?;
        fs::write(copy, content)?;
    }
    let guides = check_contents(&pages)?;

    let mut mdbook = workspace.command("mdbook build --dest-dir");
    mdbook.arg(&html).arg(&source).env("MDBOOK_LOG", "warn").stdout(Stdio::inherit());
    let output = mdbook.output().with_context(|| workspace::cannot_start(&mdbook))?;
    // mdBook only warns about text such as `<zxid>`, which it takes for a tag and hides.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && warnings.is_empty(), "mdbook reports:\n{warnings}");
    check_links(&html)?;

    let words: usize = pages.values().map(|text| text.split_whitespace().count()).sum();
    let median = guides.get(guides.len() / 2).copied().unwrap_or_default();
    eprintln!(
        "{} pages and {words} words; the median of the {} guides has {median}",
        pages.len(),
        guides.len()
    );
    eprintln!("the book is in {}", html.join("index.html").display());
    Ok(())
}

/// Rewrites the links that work on GitHub but not in the book: those that leave `docs/`, and those to a README,
/// which mdBook renames.
fn with_book_links(file: &Path, text: &str, source_url: &str) -> String {
    let mut rewritten = text.to_owned();
    for (_, url) in Page::parse(text).links {
        let (path, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
        let Some(target) = links::resolve(file, path).filter(|_| !path.contains(':')) else { continue };
        let new = if !target.starts_with("docs") {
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

/// Checks that the table of contents lists every page and that no guide is too long. Returns the guides' numbers
/// of words, sorted. All pages are guides, except those in the parts for references and internals.
fn check_contents(pages: &BTreeMap<String, String>) -> Result<Vec<usize>> {
    let summary = pages.get(SUMMARY).context("docs/SUMMARY.md is missing")?;
    let mut is_guide = BTreeMap::from([(SUMMARY.to_owned(), false)]);
    for part in summary.split("\n# ") {
        let title = part.lines().next().unwrap_or_default().to_lowercase();
        let has_guides = !title.contains("reference") && !title.contains("internals");
        is_guide.extend(Page::parse(part).links.into_iter().map(|(_, page)| (page, has_guides)));
    }
    let (mut guides, mut faults) = (Vec::new(), Vec::new());
    for (name, text) in pages {
        let words = text.split_whitespace().count();
        match is_guide.get(name) {
            None => faults.push(format!("docs/{name} is not listed in docs/{SUMMARY}")),
            Some(true) if words > GUIDE_WORDS_MAX => faults.push(format!(
                "docs/{name} has {words} words, but a guide may have {GUIDE_WORDS_MAX}; split it by task, or move \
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
    fn unlisted_pages_and_long_guides_are_reported() {
        let summary = "# Summary\n\n# Guides\n\n- [A](a.md)\n\n# Zabra reference\n\n- [B](b.md)\n";
        let check = |page: &str, words: usize| {
            let pages = [(SUMMARY.to_owned(), summary.to_owned()), (page.to_owned(), "word ".repeat(words))];
            check_contents(&pages.into()).map_err(|error| error.to_string())
        };
        assert_eq!(check("a.md", 1200), Ok(vec![1200]));
        assert_eq!(check("b.md", 5000), Ok(vec![]));
        assert!(check("a.md", 1201).unwrap_err().contains("a.md has 1201 words"));
        assert!(check("c.md", 1).unwrap_err().contains("c.md is not listed"));
    }
}
