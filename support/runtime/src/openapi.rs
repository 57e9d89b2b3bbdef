//! Ties a router's routes to their OpenAPI description, so that neither changes without the other.
use serde_json::Value;

/// The part of the OpenAPI document that describes one router, as JSON. The server merges all parts.
#[derive(Debug, Clone, Copy)]
pub struct Description(&'static str);

impl Description {
    /// Wraps a JSON object with `paths`, and optionally `tags` and `components`.
    pub const fn new(json: &'static str) -> Description {
        Description(json)
    }

    /// The parsed description; null if it is not JSON.
    pub fn to_json(self) -> Value {
        serde_json::from_str(self.0).unwrap_or_default()
    }

    /// Adds the routes, each a path and its handlers, to a router by calling `add`.
    ///
    /// # Panics
    /// In a debug build, unless the routes are exactly the described paths.
    pub fn register<Router, Handlers, const N: usize>(
        self,
        mut router: Router,
        add: impl Fn(Router, &str, Handlers) -> Router,
        routes: [(&str, Handlers); N],
    ) -> Router {
        debug_assert_eq!(self.mismatches(&routes.each_ref().map(|(path, _)| *path)), [""; 0]);
        for (path, handlers) in routes {
            router = add(router, path, handlers);
        }
        router
    }

    /// The paths that have a route but no description, or a description but no route. A route that ends in a wildcard
    /// serves every path below its prefix.
    fn mismatches(self, routes: &[&str]) -> Vec<String> {
        let json = self.to_json();
        let described: Vec<&String> = json["paths"].as_object().into_iter().flat_map(|paths| paths.keys()).collect();
        let undescribed = routes.iter().filter(|route| !described.iter().any(|path| serves(route, path)));
        let unrouted = described.iter().filter(|path| !routes.iter().any(|route| serves(route, path)));
        let undescribed = undescribed.map(|route| format!("{route} has no description"));
        undescribed.chain(unrouted.map(|path| format!("{path} has no route"))).collect()
    }
}

/// True if a route serves a path. `/b/{*rest}` ends in a wildcard, and serves `/b/{id}`.
fn serves(route: &str, path: &str) -> bool {
    match route.split_once("{*") {
        Some((prefix, _)) => path.starts_with(prefix),
        None => route == path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const API: Description = Description::new(r#"{"paths": {"/a": {}, "/b/{id}": {}}}"#);

    #[test]
    fn registers_described_routes() {
        let add = |router: String, path: &str, handler: u8| format!("{router}{path}={handler} ");
        assert_eq!(API.register(String::new(), add, [("/a", 1), ("/b/{*rest}", 2)]), "/a=1 /b/{*rest}=2 ");
    }

    #[test]
    fn reports_mismatches_in_both_directions() {
        assert_eq!(API.mismatches(&["/a", "/c"]), ["/c has no description", "/b/{id} has no route"]);
        assert_eq!(Description::new("{").mismatches(&["/a"]), ["/a has no description"]);
    }
}
