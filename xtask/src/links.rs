//! Checks the links between the Markdown files of the checkout, and the pages of the manual that messages, alert
//! rules and comments name. Links to the web are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use percent_encoding::percent_decode_str;

use crate::markdown::Page;
use crate::workspace::Workspace;

/// The READMEs that ship in the release tarballs. Each is installed next to a copy of `docs/`, so its links
/// are resolved from the repository root.
const TARBALL_READMES: [&str; 2] = ["packaging/tarball/README.md", "packaging/corral-tarball/README.md"];

/// The files that name invented pages, or those of earlier releases.
const WITH_OTHER_PAGES: [&str; 2] = ["xtask/src/", "testing/promises/"];

/// Returns the files of the checkout that git does not ignore.
pub(crate) fn files(workspace: &Workspace) -> Result<Vec<String>> {
    let listed = workspace.output("git ls-files -z --cached --others --exclude-standard")?;
    // Git also lists files whose deletion is not committed yet.
    let files = listed.split_terminator('\0').filter(|file| workspace.root().join(file).is_file());
    Ok(files.map(str::to_owned).collect())
}

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let mut site = Site::default();
    for file in files(workspace)? {
        let content =
            fs::read(workspace.root().join(&file)).with_context(|| format!("cannot read {file}"))?;
        let text = String::from_utf8_lossy(&content);
        site.add(&file, file.ends_with(".md").then_some(&*text));
        if !file.ends_with(".md") && !WITH_OTHER_PAGES.iter().any(|prefix| file.starts_with(prefix)) {
            site.mentions.extend(mentions(&text).map(|(line, page)| (file.clone(), line, page.to_owned())));
        }
    }
    ensure!(!site.pages.is_empty(), "git lists no Markdown files in {}", workspace.root().display());
    let broken = site.broken_links();
    ensure!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    eprintln!("the links in {} Markdown files are intact", site.pages.len());
    Ok(())
}

/// Returns the line numbers and the texts of paths such as `docs/operate/tls.md#keys`.
fn mentions(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_boundary = |c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c);
    text.lines().enumerate().filter(|(_, line)| line.contains("docs/")).flat_map(move |(number, line)| {
        let words = line.split(is_boundary).map(|word| word.trim_matches(['.', '/']));
        let pages = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
        pages.map(move |page| (number + 1, page))
    })
}

/// The files and pages that links may point to. Paths are relative to the repository root.
#[derive(Debug, Default)]
pub(crate) struct Site {
    files_and_directories: BTreeSet<PathBuf>,
    pages: BTreeMap<PathBuf, Page>,
    /// The file, line and text of each mention of a page outside Markdown.
    mentions: Vec<(String, usize, String)>,
}

impl Site {
    fn add(&mut self, file: &str, markdown: Option<&str>) {
        self.add_page(file.into(), markdown.map(Page::parse));
    }

    pub(crate) fn add_page(&mut self, file: PathBuf, page: Option<Page>) {
        self.files_and_directories.extend(file.ancestors().map(Path::to_owned));
        self.pages.extend(page.map(|page| (file, page)));
    }

    pub(crate) fn broken_links(&self) -> Vec<String> {
        let mut broken = Vec::new();
        for (path, page) in &self.pages {
            for (line, url) in &page.links {
                if let Err(fault) = self.follow(path, url) {
                    broken.push(format!("{}:{line}: {url}: {fault}", path.display()));
                }
            }
        }
        for (file, line, page) in &self.mentions {
            if let Err(fault) = self.follow(Path::new("README.md"), page) {
                broken.push(format!("{file}:{line}: {page}: {fault}"));
            }
        }
        broken
    }

    fn follow(&self, from: &Path, url: &str) -> Result<(), &'static str> {
        let (file, anchor) = url.split_once('#').unwrap_or((url, ""));
        let (file, query) = file.split_once('?').unwrap_or((file, ""));
        if file.contains(':') || file.starts_with("//") {
            return Ok(());
        }
        let [file, anchor] = [file, anchor].map(|part| percent_decode_str(part).decode_utf8_lossy());
        let target = resolve(from, &file).filter(|target| self.files_and_directories.contains(target));
        let target = target.ok_or("no such file in the repository")?;
        // For a link to a directory, GitHub shows its README. With a query such as `?plain=1`, it shows the
        // source text, where anchors are line numbers, so those anchors are not checked.
        match self.pages.get(&target).or_else(|| self.pages.get(&target.join("README.md"))) {
            Some(page) if query.is_empty() && !anchor.is_empty() && !page.has_anchor(&anchor) => {
                Err("no such heading")
            }
            _ => Ok(()),
        }
    }
}

/// Resolves the link target `file` relative to the page `from`. Returns `None` if it is outside the
/// repository.
pub(crate) fn resolve(from: &Path, file: &str) -> Option<PathBuf> {
    if file.is_empty() {
        return Some(from.into());
    }
    let from_root = file.starts_with('/') || TARBALL_READMES.map(Path::new).contains(&from);
    let mut target = if from_root { PathBuf::new() } else { from.parent()?.into() };
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." => target = target.parent()?.into(),
            name => target.push(name),
        }
    }
    Some(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken_links(page: &str) -> Vec<String> {
        let mut site = Site::default();
        site.add("logo.png", None);
        site.add("docs/README.md", Some("# Index\n"));
        site.add("docs/größe.md", Some("\u{feff}# Größe\r\n"));
        site.add(
            "docs/tls.md",
            Some("## The `zoo.cfg` file\n## Limits\n## Limits\n<a name='Old_Name'></a>\n"),
        );
        site.add("README.md", Some(page));
        site.broken_links()
    }

    #[test]
    fn pages_that_messages_name_must_exist() {
        let mut site = Site::default();
        site.add("docs/tls.md", Some("## Keys\n"));
        let text =
            "\"see docs/tls.md#keys.\" https://example.com/docs/a.md\n(../docs/tls.md#key), `docs/old.md`";
        site.mentions.extend(mentions(text).map(|(line, page)| ("a.rs".to_owned(), line, page.to_owned())));
        assert_eq!(
            site.broken_links(),
            [
                "a.rs:2: docs/tls.md#key: no such heading",
                "a.rs:2: docs/old.md: no such file in the repository"
            ]
        );
    }

    #[test]
    fn links_that_work_on_github_are_accepted() {
        for url in [
            "docs/tls.md#the-zoocfg-file",
            "docs/tls.md#LIMITS-1",
            "docs/tls.md#old_name",
            "docs/tls.md?plain=1#L3",
            "docs/gr%C3%B6%C3%9Fe.md#gr%C3%B6%C3%9Fe",
            "./docs/../logo.png",
            "/docs#index",
            "#top",
            "https://example.org/#x",
            "//example.org/x",
        ] {
            assert_eq!(broken_links(&format!("[text]({url})")), [""; 0]);
        }
        assert_eq!(broken_links("`[code](nowhere.md)` <img src=\"logo.png\"/>"), [""; 0]);
    }

    #[test]
    fn links_to_missing_files_and_headings_are_reported() {
        let page = "[a](docs/gone.md) <img src=\"gone.png\"> [b](../README.md)\n[c](docs/tls.md#limits-2) [d](docs#gone)";
        assert_eq!(
            broken_links(page),
            [
                "README.md:1: docs/gone.md: no such file in the repository",
                "README.md:1: gone.png: no such file in the repository",
                "README.md:1: ../README.md: no such file in the repository",
                "README.md:2: docs/tls.md#limits-2: no such heading",
                "README.md:2: docs#gone: no such heading",
            ]
        );
    }
}
