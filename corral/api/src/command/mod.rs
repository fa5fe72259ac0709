//! Declares commands, and derives checks and descriptions from the declarations.

mod check;
mod declaration;
pub(crate) mod discovery;
mod empty;
mod name;
mod narrowing;
mod parameter;
mod parse;
mod response;
mod restriction;
pub(crate) mod retry;
pub(crate) mod summary;

pub(crate) use self::declaration::{Action, Command, HandlerFuture, PreparationFuture};
#[cfg(test)]
pub(crate) use self::parameter::Empty;
pub(crate) use self::parameter::{
    ACCOUNT, COUNT_ONLY, Kind, OWNER, OWNERS, PAGE, Parameter, date, flag, id, list, long, map, number,
    parameter, text,
};
pub(crate) use self::parse::parse;
pub(crate) use self::restriction::Restriction::{Fixed, Ignored, Unsupported};
