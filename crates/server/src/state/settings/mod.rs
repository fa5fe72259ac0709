//! The settings that requests use: [`Live`] follows reloads, and [`Rules`] is fixed at startup.

mod live;
mod rules;

pub use self::live::ConfigLoader;
pub(crate) use self::live::{Live, Settings};
pub(crate) use self::rules::Rules;
