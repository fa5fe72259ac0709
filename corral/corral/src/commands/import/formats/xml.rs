//! A tree of XML elements without namespaces, because tools disagree about the prefixes and the URIs.

use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

/// The maximum nesting depth, which bounds the recursion.
const DEPTH_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Element {
    pub(super) name: String,
    attributes: Vec<(String, String)>,
    pub(super) children: Vec<Self>,
    text: String,
}

fn local(name: &str) -> &str {
    name.rsplit(':').next().unwrap_or(name)
}

fn is_default(value: &str) -> bool {
    ["", "0", "false"].iter().any(|default| default.eq_ignore_ascii_case(value.trim()))
}

/// Returns whether `name` is in one of these lists of words, in any letter case.
pub(super) fn is_listed(name: &str, lists: &[&str]) -> bool {
    lists.iter().flat_map(|list| list.split_whitespace()).any(|known| known.eq_ignore_ascii_case(name))
}

impl Element {
    /// Reads the root element of a document. Only XML's predefined entities are resolved.
    pub(super) fn parse(document: &str) -> Result<Self, String> {
        let mut reader = Reader::from_str(document);
        reader.config_mut().expand_empty_elements = true;
        Self::read(&mut reader).map_err(|reason| {
            let read = usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX);
            let line = document.bytes().take(read).filter(|byte| *byte == b'\n').count() + 1;
            format!("is not valid XML, in line {line}: {reason}")
        })
    }

    fn read(reader: &mut Reader<&[u8]>) -> Result<Self, Box<dyn std::error::Error>> {
        let mut open: Vec<Self> = Vec::new();
        loop {
            match (reader.read_event()?, open.len(), open.last_mut()) {
                (Event::Eof, ..) => return Err("the file ends too early".into()),
                (Event::Start(_), DEPTH_MAX, _) => return Err("the elements are nested too deeply".into()),
                (Event::Start(tag), ..) => open.push(Self::from_tag(&tag)?),
                (Event::End(_), ..) => {
                    let closed = open.pop().ok_or("an end tag has no start tag")?;
                    let Some(parent) = open.last_mut() else { return Ok(closed) };
                    parent.children.push(closed);
                }
                (Event::Text(text), _, Some(parent)) => parent.text.push_str(&text.xml10_content()),
                (Event::CData(text), _, Some(parent)) => parent.text.push_str(&text.xml10_content()),
                (Event::GeneralRef(reference), _, Some(parent)) => match reference.resolve_char_ref()? {
                    Some(character) => parent.text.push(character),
                    None => {
                        let name = reference.xml10_content();
                        let unknown = || format!("Corral does not expand the entity &{name};");
                        parent.text.push_str(resolve_xml_entity(&name).ok_or_else(unknown)?);
                    }
                },
                _ => {}
            }
        }
    }

    fn from_tag(tag: &BytesStart<'_>) -> Result<Self, Box<dyn std::error::Error>> {
        let mut element = Self { name: local(tag.name().into_inner()).into(), ..Self::default() };
        for attribute in tag.attributes() {
            let attribute = attribute?;
            let (name, value) =
                (attribute.key.into_inner(), attribute.normalized_value(XmlVersion::Implicit1_0)?);
            if !name.starts_with("xmlns") {
                element.attributes.push((local(name).into(), value.into_owned()));
            }
        }
        // OVF 0.9 writes `<Section xsi:type="ovf:DiskSection_Type">` for `<DiskSection>`.
        if let ("Section" | "Content", Some(kind)) = (&*element.name, element.attribute("type")) {
            element.name = local(kind).trim_end_matches("_Type").to_owned();
        }
        Ok(element)
    }

    /// Returns the value of an attribute, unless it is empty.
    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    }

    /// Iterates over the names of the attributes whose value is not empty, 0 or false.
    pub(super) fn set_attributes(&self) -> impl Iterator<Item = &str> {
        self.attributes.iter().filter(|(_, value)| !is_default(value)).map(|(name, _)| &**name)
    }

    /// Iterates over the names of the children whose content is not empty, 0 or false.
    pub(super) fn set_children(&self) -> impl Iterator<Item = &str> {
        let is_set = |it: &&Self| {
            // `xsi:nil` and `ovf:required` describe the element, and are not settings.
            let has_setting = it.set_attributes().any(|name| !["nil", "required"].contains(&name));
            !is_default(&it.text) || !it.children.is_empty() || has_setting
        };
        self.children.iter().filter(is_set).map(|it| &*it.name)
    }

    /// Returns the element's own text, unless it is empty.
    pub(super) fn text(&self) -> Option<&str> {
        Some(self.text.trim()).filter(|text| !text.is_empty())
    }

    /// Returns the first child with this name, in any letter case.
    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn child_text(&self, name: &str) -> Option<&str> {
        self.child(name)?.text()
    }

    pub(super) fn child_attribute(&self, child: &str, name: &str) -> Option<&str> {
        self.child(child)?.attribute(name)
    }

    /// Returns all elements with this name below this one, in the order of the document.
    pub(super) fn descendants(&self, name: &str) -> Vec<&Self> {
        let of_child = |child| {
            std::iter::once(child).filter(|it: &&Self| it.name == name).chain(Self::descendants(child, name))
        };
        self.children.iter().flat_map(of_child).collect()
    }
}
