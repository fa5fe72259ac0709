//! The image catalog: `corral image catalog`, `corral image add NAME`, and the choice of an image for `corral run`.

use corral_daemon::Failure;
use corral_model::Download;
use corral_responses::{CatalogImage, Template};
use zabra_cli::escape::one_field;

use super::{image, iso};
use crate::client::{Client, Row, shell_word};
use crate::output::{print_notice, say, table};

/// The maximum number of similar names in an error message.
const SUGGESTIONS_MAX: usize = 6;

fn names(entry: &CatalogImage) -> impl Iterator<Item = &str> {
    std::iter::once(&entry.name).chain(&entry.aliases).map(String::as_str)
}

fn find<'a>(entries: &'a [Row<CatalogImage>], name: &str) -> Option<&'a Row<CatalogImage>> {
    entries.iter().find(|entry| names(entry).any(|known| known.eq_ignore_ascii_case(name)))
}

pub(crate) fn print_list(client: &Client, json: bool) -> Result<(), Failure> {
    let entries = client.list::<CatalogImage>(&[])?;
    table!(entries, json, |it| {
        "name" => it.name, "aliases" => Some(it.aliases.join(",")).filter(|names| !names.is_empty()),
        "user" => it.loginuser,
        "added" => if it.isready { "yes" } else if it.templateid.is_some() { "downloading" } else { "no" },
        "description" => it.displaytext,
    });
    Ok(())
}

/// Adds a catalog image unless it is there already. With `refresh`, gets the publisher's current build.
pub(crate) fn add(client: &Client, name: &str, refresh: bool) -> Result<(), Failure> {
    let entries = client.list::<CatalogImage>(&[])?;
    let entry = find(&entries, name).ok_or_else(|| {
        let similar = suggestion(name, &[], &entries);
        Failure::Refused(format!(
            "the catalog has no image named {name}{similar}; `corral image catalog` lists its images. To add an image \
             of your own, pass its file or URL after the name"
        ))
    })?;
    let earlier = entry.templateid.as_deref().filter(|_| entry.isready);
    let mut added = download(client, &entry.name, refresh)?;
    if added.status == Download::UNCHANGED {
        client.wait("deleteTemplate", &[("id", &added.id)])?;
        print_notice(format_args!("{} is up to date", entry.name));
        added = download(client, &entry.name, false)?;
    } else if earlier == Some(&added.id) {
        print_notice(format_args!(
            "{} was added before; --refresh gets the publisher's current build",
            entry.name
        ));
    } else if let Some(id) = earlier.filter(|_| added.isready)
        && let Some(earlier) = client.first::<Template>(&[("templatefilter", "self"), ("id", id)])?
        && earlier.name != entry.name
    {
        let name = one_field(&earlier.name);
        print_notice(format_args!(
            "the earlier build is now named {name}; `corral image rm {name}` removes it"
        ));
    }
    let added = require_ready(added, &entry.name)?;
    say!("{}  {} MiB", entry.name, added.size / (1024 * 1024));
    Ok(())
}

/// Returns the template of a catalog image once its download has ended.
fn download(client: &Client, name: &str, refresh: bool) -> Result<Row<Template>, Failure> {
    let parameters = [("name", name), ("refresh", if refresh { "true" } else { "false" })];
    image::await_download(client, client.call_for("addCatalogImage", &parameters)?)
}

fn require_ready(template: Row<Template>, name: &str) -> Result<Row<Template>, Failure> {
    if template.isready {
        return Ok(template);
    }
    Err(Failure::Refused(format!("cannot add {name}: {}", one_field(&template.status))))
}

/// The image that a name on the command line stands for.
pub(crate) enum Choice {
    Existing(Box<Row<Template>>),
    /// A catalog image that may have to be downloaded.
    Catalog(Box<Row<CatalogImage>>),
}

impl Choice {
    /// Looks a name up among the existing images, and then in the catalog. Changes nothing.
    pub(crate) fn find(client: &Client, name: &str) -> Result<Self, Failure> {
        let usable = image::usable(client)?;
        // The server chooses among the downloads of a catalog image, and repeats one that has failed.
        let exists =
            |name: &str| usable.iter().any(|it| it.name == name && it.corralcatalog.as_deref() != Some(name));
        let existing = |name| image::find(client, name).map(|image| Self::Existing(Box::new(image)));
        if exists(name) {
            return existing(name);
        }
        let is_miscased = |it: &Row<Template>| it.name != name && it.name.eq_ignore_ascii_case(name);
        let entries = client.list::<CatalogImage>(&[])?;
        match find(&entries, name) {
            Some(entry) if exists(&entry.name) => existing(&entry.name),
            Some(entry) => Ok(Self::Catalog(Box::new(entry.clone()))),
            None => existing(name).map_err(|failure| match failure {
                Failure::Refused(_) if iso::exists(client, name) => Failure::Refused(format!(
                    "{name} is an ISO, not an image; boot its installer with `corral run --iso {}`",
                    shell_word(name)
                )),
                Failure::Refused(text) if !entries.is_empty() && !usable.iter().any(is_miscased) => {
                    let similar = suggestion(name, &usable, &entries);
                    Failure::Refused(format!(
                        "{text}{similar}; `corral image catalog` lists the images that Corral can download"
                    ))
                }
                other => other,
            }),
        }
    }

    /// Returns the image's name in the catalog, if it comes from there.
    pub(crate) fn catalog_name(&self) -> Option<&str> {
        match self {
            Self::Existing(template) => template.corralcatalog.as_deref(),
            Self::Catalog(entry) => Some(&entry.name),
        }
    }

    /// Returns the memory that the image needs, if it is known.
    pub(crate) fn memory_mib(&self) -> Option<u32> {
        match self {
            Self::Existing(template) => template.corralmemory,
            Self::Catalog(entry) => Some(entry.memory),
        }
    }

    /// Downloads the image if necessary, and returns the ID of its template.
    pub(crate) fn obtain(&self, client: &Client) -> Result<String, Failure> {
        let template = match self {
            Self::Existing(template) => image::await_download(client, Row::clone(template))?,
            Self::Catalog(entry) => require_ready(download(client, &entry.name, false)?, &entry.name)?,
        };
        Ok(template.id.clone())
    }
}

/// Returns a remark in parentheses with the names that `name` may have meant, or nothing.
fn suggestion(name: &str, images: &[Row<Template>], entries: &[Row<CatalogImage>]) -> String {
    let mut similar: Vec<_> =
        images.iter().map(|it| &*it.name).filter(|known| resembles(name, known)).collect();
    for entry in entries.iter().filter(|entry| names(entry).any(|known| resembles(name, known))) {
        if !similar.contains(&&*entry.name) {
            similar.push(&entry.name);
        }
    }
    let similar: Vec<_> = similar.into_iter().take(SUGGESTIONS_MAX).map(one_field).collect();
    if similar.is_empty() { String::new() } else { format!(" (did you mean {}?)", similar.join(" or ")) }
}

/// Returns whether two names begin with the same word, apart from a typo. `ubuntu-24` resembles `ubuntu:22.04`.
fn resembles(typed: &str, known: &str) -> bool {
    let [typed, known] = [typed, known]
        .map(|name| name.split(|it: char| !it.is_alphabetic()).next().unwrap_or_default().to_lowercase());
    let is_start =
        typed.len().min(known.len()) >= 3 && (known.starts_with(&typed) || typed.starts_with(&known));
    !typed.is_empty() && (is_start || strsim::osa_distance(&typed, &known) <= known.len() / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_resembles_another_version_or_spelling_but_not_another_system() {
        for typed in ["ubuntu:25.10", "Ubuntu-24.04", "ubunut", "ubuntu2404", "ubu", "ubuntuserver"] {
            assert!(resembles(typed, "ubuntu:24.04"), "{typed}");
        }
        for typed in ["", "24.04", "u", "debian", "hello"] {
            assert!(!resembles(typed, "ubuntu:24.04"), "{typed}");
        }
    }
}
