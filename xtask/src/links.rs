//! Checks the links between the Markdown files of the checkout. Links to the web are not followed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::workspace::Workspace;

/// This page is installed at the top of the tarball, beside a copy of `docs/`.
const TARBALL_README: &str = "packaging/tarball/README.md";

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    let listed = workspace.output("git ls-files -z --cached --others --exclude-standard *.md")?;
    // Git also lists files whose deletion is not committed yet.
    let pages: Vec<_> =
        listed.split_terminator('\0').filter(|page| workspace.root().join(page).exists()).collect();
    ensure!(!pages.is_empty(), "git lists no Markdown files in {}", workspace.root().display());
    let mut broken = Vec::new();
    for page in &pages {
        broken.extend(broken_links(workspace.root(), page)?);
    }
    ensure!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    eprintln!("the links in {} Markdown files are intact", pages.len());
    Ok(())
}

/// Describes each link of `page` that leads to no file or no heading.
fn broken_links(root: &Path, page: &str) -> Result<Vec<String>> {
    let path = root.join(page);
    let text = read(&path)?;
    let mut broken = Vec::new();
    for (event, range) in Parser::new_ext(&text, Options::ENABLE_TABLES).into_offset_iter() {
        let Event::Start(Tag::Link { dest_url: url, .. } | Tag::Image { dest_url: url, .. }) = event else {
            continue;
        };
        let (file, anchor) = url.split_once('#').unwrap_or((&url, ""));
        if file.contains(':') {
            continue;
        }
        let target = match (file, file.strip_prefix('/')) {
            ("", _) => path.clone(),
            (_, Some(from_root)) => root.join(from_root),
            (_, None) if page == TARBALL_README => root.join(file),
            (_, None) => path.with_file_name("").join(file.replace("%20", " ")),
        };
        let is_markdown = target.extension().is_some_and(|extension| extension == "md");
        let fault = if !target.exists() {
            "no such file"
        } else if is_markdown && !anchor.is_empty() && !anchors(&read(&target)?).contains(anchor) {
            "no such heading"
        } else {
            continue;
        };
        let line = text[..range.start].matches('\n').count() + 1;
        broken.push(format!("{page}:{line}: {url}: {fault}"));
    }
    Ok(broken)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
                let repeated = (1..).map(|number| format!("{slug}-{number}"));
                let unused =
                    [slug.clone()].into_iter().chain(repeated).find(|anchor| !anchors.contains(anchor));
                anchors.extend(unused);
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_headings_are_reported() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("docs")).unwrap();
        fs::write(root.path().join("docs/tls.md"), "# TLS\n## The `zoo.cfg` file\n## Limits\n## Limits\n")
            .unwrap();
        let page = "# Top\n\
            [a](docs/tls.md#the-zoocfg-file) [b](docs/tls.md#limits-1) [c](#top) [d](docs) [e](https://example.org/#x)\n\
            `[code](nowhere.md)`\n\
            [f](docs/gone.md) ![g](gone.png)\n\
            [h](docs/tls.md#limits-2)\n";
        fs::write(root.path().join("README.md"), page).unwrap();
        assert_eq!(
            broken_links(root.path(), "README.md").unwrap(),
            [
                "README.md:4: docs/gone.md: no such file",
                "README.md:4: gone.png: no such file",
                "README.md:5: docs/tls.md#limits-2: no such heading",
            ]
        );
    }
}
