//! Parsing of the path and query string of admin requests.

use std::collections::HashMap;

/// Query parameters. If a name is repeated, the first value is used.
pub(super) type Parameters = HashMap<String, String>;

/// Parses a query string.
pub(super) fn parameters(query: &str) -> Parameters {
    let mut parameters = Parameters::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let decode = |text: &str| percent_decode(&text.replace('+', " "));
        parameters.entry(decode(name)).or_insert_with(|| decode(value));
    }
    parameters
}

/// The resource that a request path refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The list of commands.
    List,
    /// The path `/`, which a browser requests if the URL has only a host and port.
    Root,
    /// A request to run an admin command. Contains the command name or alias from the URL path.
    Command(String),
    /// An unknown path.
    NotFound,
}

/// Maps a request path to a route. `command_url` is the common prefix of all command paths.
pub(super) fn route(path: &str, command_url: &str) -> Route {
    match path.strip_prefix(command_url) {
        Some("" | "/") => Route::List,
        Some(rest) => match rest.strip_prefix('/') {
            Some(name) => Route::Command(percent_decode(name)),
            None => Route::NotFound,
        },
        None if path == "/" => Route::Root,
        None => Route::NotFound,
    }
}

/// Decodes percent-encoding. Invalid escapes are left unchanged.
fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_url_paths_map_to_command_routes() {
        for (path, expected) in [
            ("/commands", Route::List),
            ("/commands/", Route::List),
            ("/commands/ruok", Route::Command("ruok".to_owned())),
            ("/commands/ruok/", Route::Command("ruok/".to_owned())),
            ("/commands/a/b", Route::Command("a/b".to_owned())),
            ("/commands/r%75ok%2", Route::Command("ruok%2".to_owned())),
            ("/commandsx", Route::NotFound),
            ("/", Route::Root),
        ] {
            assert_eq!(route(path, "/commands"), expected, "{path}");
        }
        assert_eq!(route("/ruok", ""), Route::Command("ruok".to_owned()));
    }

    #[test]
    fn first_value_of_repeated_parameter_is_used() {
        let parameters = parameters("a=1&b&a=2&c=x+y%26z&&=n");
        for (name, value) in [("a", "1"), ("b", ""), ("c", "x y&z"), ("", "n")] {
            assert_eq!(parameters[name], value, "{name}");
        }
        assert_eq!(parameters.len(), 4);
    }
}
