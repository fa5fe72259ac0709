//! The declaration of a command's parameter.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::parameters::Parameters;

/// The descriptions of the parameters that have the same meaning in many commands.
static COMMON_DESCRIPTIONS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("descriptions.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(": ")).collect()
});

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Id,
    Flag,
    Short,
    Integer,
    Long,
    Date,
    DateWithZone,
    /// Items that are separated by commas.
    List,
    /// Rows that are sent as `NAME[0].FIELD=VALUE`.
    Map,
}

impl Kind {
    /// Returns CloudStack's name for the type.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::Id => "uuid",
            Self::Flag => "boolean",
            Self::Short => "short",
            Self::Integer => "integer",
            Self::Long => "long",
            Self::Date => "date",
            Self::DateWithZone => "tzdate",
            Self::List => "list",
            Self::Map => "map",
        }
    }
}

/// The treatment of an empty value. Each exception has its reason, which the API reference shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Empty {
    Refused,
    /// The request runs without the parameter. In a map, any field may be empty.
    Omitted(&'static str),
    /// The named fields of a map's rows count as omitted. The map and its other fields must not be empty.
    FieldsOmitted(&'static [&'static str], &'static str),
    /// The change removes the stored value.
    Clears(&'static str),
    /// A list has no rows, and a change affects no resource.
    MatchesNothing(&'static str),
}

/// A command parameter, as reported by `listApis`.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) is_required: bool,
    /// Whether a request without the parameter changes more resources, or leaves them more exposed.
    pub(crate) is_narrowing: bool,
    /// The exception for an empty value. Read it with `Command::if_empty`.
    pub(super) empty: Option<Empty>,
    /// Whether the value becomes a resource's name, if the parameter's own name does not decide that.
    pub(super) is_new_name: Option<bool>,
    /// Whether the parameter is a flag whose value `false` widens the change.
    pub(crate) is_protecting: bool,
    description: Option<&'static str>,
    rows: Rows,
}

/// How a filter parameter of a list command is evaluated. Some CloudStack filters refer to properties that
/// have the same value for all Corral resources, or that no Corral resource has.
#[derive(Clone, Copy)]
enum Rows {
    /// The command's handler applies the filter itself, or the parameter is not a filter.
    Vary,
    /// Every listed resource has this value for the filtered property, so filtering by any other value gives
    /// an empty list.
    AllHave(&'static str),
    /// No listed resource has the filtered property, so filtering by any value gives an empty list.
    NoneHas,
}

impl Parameter {
    pub(crate) const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    /// Declares that omitting the parameter widens a change, as omitting a rule's ports opens all of them. An unknown
    /// parameter that may stand for it is then refused. The test in `widening` fails if this mark is missing.
    pub(crate) const fn narrows(mut self) -> Self {
        self.is_narrowing = true;
        self
    }

    /// Declares that an empty value counts as omitted, instead of being refused. `reason` names the client that needs it.
    pub(crate) const fn empty_is_omitted(mut self, reason: &'static str) -> Self {
        self.empty = Some(Empty::Omitted(reason));
        self
    }

    /// Like [`empty_is_omitted`](Self::empty_is_omitted), for some lower-case `fields` of a map's rows.
    pub(crate) const fn empty_fields_are_omitted(
        mut self,
        fields: &'static [&'static str],
        reason: &'static str,
    ) -> Self {
        self.empty = Some(Empty::FieldsOmitted(fields, reason));
        self
    }

    /// Declares that an empty value removes the stored one. The handler finds that the request `has` the parameter, but
    /// reads no value.
    pub(crate) const fn empty_clears(mut self, reason: &'static str) -> Self {
        self.empty = Some(Empty::Clears(reason));
        self
    }

    /// Declares that an empty value selects no resource. A list then has no rows, and the handler of a change reads no
    /// items.
    pub(crate) const fn empty_matches_nothing(mut self, reason: &'static str) -> Self {
        self.empty = Some(Empty::MatchesNothing(reason));
        self
    }

    /// Declares that a parameter such as `name` refers to something that exists, whose name may have spaces at its ends.
    pub(crate) const fn names_existing(mut self) -> Self {
        self.is_new_name = Some(false);
        self
    }

    /// Declares that the value becomes a resource's name, and so is checked like that of `name`.
    pub(crate) const fn names_new(mut self) -> Self {
        self.is_new_name = Some(true);
        self
    }

    /// Declares that `false` widens the change. A value such as `yes` is then refused, because it would be read as false.
    pub(crate) const fn protects(mut self) -> Self {
        self.is_protecting = true;
        self
    }

    /// Describes the parameter, instead of the line for its name in `descriptions.txt`. A description that ends with
    /// `(see listX)` names the command that lists the possible values.
    pub(crate) const fn about(mut self, description: &'static str) -> Self {
        self.description = Some(description);
        self
    }

    /// Declares that every Corral resource has `value` for the property that this list parameter filters on.
    /// Filtering by another value gives an empty list.
    pub(crate) const fn always(mut self, value: &'static str) -> Self {
        self.rows = Rows::AllHave(value);
        self
    }

    /// Declares that no Corral resource has the property that this list parameter filters on. Filtering by
    /// any value gives an empty list.
    pub(crate) const fn never(mut self) -> Self {
        self.rows = Rows::NoneHas;
        self
    }

    /// Returns whether the parameter is declared with [`never`](Self::never).
    pub(crate) const fn matches_nothing(&self) -> bool {
        matches!(self.rows, Rows::NoneHas)
    }

    pub(crate) fn description(&self) -> Option<&'static str> {
        if self.matches_nothing() {
            return Some("Corral has nothing of this kind, so any value gives an empty list");
        }
        self.description.or_else(|| COMMON_DESCRIPTIONS.get(self.name).copied())
    }

    pub(crate) fn excludes_all_rows(&self, parameters: &Parameters) -> bool {
        match self.rows {
            Rows::Vary => false,
            Rows::AllHave(value) => !parameters.allows(self.name, value),
            Rows::NoneHas => parameters.is_set(self.name),
        }
    }
}

pub(crate) const fn parameter(name: &'static str, kind: Kind) -> Parameter {
    Parameter {
        name,
        kind,
        is_required: false,
        is_narrowing: false,
        empty: None,
        is_new_name: None,
        is_protecting: false,
        description: None,
        rows: Rows::Vary,
    }
}

pub(crate) const fn text(name: &'static str) -> Parameter {
    parameter(name, Kind::Text)
}

pub(crate) const fn id(name: &'static str) -> Parameter {
    parameter(name, Kind::Id)
}

pub(crate) const fn flag(name: &'static str) -> Parameter {
    parameter(name, Kind::Flag)
}

pub(crate) const fn number(name: &'static str) -> Parameter {
    parameter(name, Kind::Integer)
}

pub(crate) const fn long(name: &'static str) -> Parameter {
    parameter(name, Kind::Long)
}

pub(crate) const fn list(name: &'static str) -> Parameter {
    parameter(name, Kind::List)
}

pub(crate) const fn map(name: &'static str) -> Parameter {
    parameter(name, Kind::Map)
}

pub(crate) const fn date(name: &'static str) -> Parameter {
    parameter(name, Kind::Date)
}

/// The search and pagination parameters of list commands.
pub(crate) const PAGE: &[Parameter] = &[text("keyword"), number("page"), number("pagesize")];

/// The parameters that filter a list by owner.
pub(crate) const OWNERS: &[Parameter] = &[
    text("account"),
    id("domainid"),
    flag("isrecursive"),
    flag("listall"),
    id("projectid")
        .about("The ID of a project, or -1 for all projects that the caller may use (see listProjects)"),
];

/// The list parameter that requests only the number of matching rows, without the rows.
pub(crate) const COUNT_ONLY: Parameter = flag("retrieveonlyresourcecount");

/// The parameters that select the owner of a new resource.
pub(crate) const OWNER: &[Parameter] =
    &[text("account").narrows(), id("domainid").narrows(), id("projectid").narrows()];

/// Like [`OWNER`], for the commands to which CloudStack gives no `projectid`. Another resource decides their owner.
pub(crate) const ACCOUNT: &[Parameter] = &[text("account"), id("domainid")];
