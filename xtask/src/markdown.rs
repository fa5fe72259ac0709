//! Finds the links, anchors and code blocks of a Markdown page, as GitHub renders it.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

#[derive(Debug, Default)]
pub(crate) struct Page {
    /// The line number and URL of each link and image.
    pub(crate) links: Vec<(usize, String)>,
    /// The page's anchors, in lower case because GitHub matches them case-insensitively.
    anchors: BTreeSet<String>,
}

impl Page {
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.trim_start_matches('\u{feff}');
        let mut page = Self::default();
        let mut heading = String::new();
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            let line = || text[..range.start].matches('\n').count() + 1;
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push((line(), dest_url.into_string()));
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    page.links.extend(attributes(&html, ["href", "src"]).map(|url| (line(), url.to_owned())));
                    page.anchors.extend(attributes(&html, ["id", "name"]).map(str::to_lowercase));
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.add_heading(&heading),
                _ => {}
            }
        }
        page
    }

    /// Parses a rendered page. A tag that spans several lines is ignored.
    pub(crate) fn parse_html(html: &str) -> Self {
        let mut page = Self::default();
        for (number, line) in html.lines().enumerate() {
            let tags = line.split('<').skip(1).filter_map(|rest| Some(rest.split_once('>')?.0));
            for tag in tags.filter(|tag| !tag.starts_with("base ")) {
                page.links.extend(attributes(tag, ["href", "src"]).map(|url| (number + 1, url.to_owned())));
                page.anchors.extend(attributes(tag, ["id", "name"]).map(str::to_lowercase));
            }
        }
        page
    }

    pub(crate) fn has_anchor(&self, anchor: &str) -> bool {
        let anchor = anchor.to_lowercase();
        // Browsers support `#top` on every page.
        anchor == "top" || self.anchors.contains(&anchor)
    }

    fn add_heading(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let repeated = (1..).map(|number| format!("{slug}-{number}"));
        let unused = [slug.clone()].into_iter().chain(repeated).find(|anchor| !self.anchors.contains(anchor));
        self.anchors.extend(unused);
    }
}

/// Returns the language and the contents of each fenced code block.
pub(crate) fn code_blocks(text: &str) -> Vec<(&str, &str)> {
    text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')).collect()
}

/// Returns the values of the named attributes in a piece of HTML. Values must not contain spaces.
fn attributes<'a>(html: &'a str, names: [&'static str; 2]) -> impl Iterator<Item = &'a str> {
    let pairs = html.split(|c: char| c.is_whitespace() || c == '>').filter_map(|word| word.split_once('='));
    pairs
        .filter(move |(name, _)| names.iter().any(|wanted| name.eq_ignore_ascii_case(wanted)))
        .map(|(_, value)| value.trim_end_matches('/').trim_matches(['"', '\'']))
}
