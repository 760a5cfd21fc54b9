//! The route templates of the HTTP API, by which a node's HTTP port counts responses.
//!
//! A router cannot supply them, because some responses, such as a 401, precede routing.

/// The template of every route except the probes, as in the OpenAPI description.
pub const ROUTES: [&str; 11] = [
    "/v1/carts/{cart}",
    "/v1/carts/{cart}/items",
    "/v1/carts/{cart}/items/{sku}",
    "/v1/carts/{cart}/changes",
    "/v1/buckets/{bucket}/keys",
    "/v1/buckets/{bucket}/keys/{key}",
    "/v1/copies/{bucket}/{key}",
    "/v1/status",
    "/v1/openapi.json",
    "/metrics",
    "/",
];

/// Returns the index in [`ROUTES`] of the template that matches a request's path.
pub fn find(path: &str) -> Option<usize> {
    ROUTES.iter().position(|template| {
        let mut segments = path.split('/');
        let matches = |part: &str| {
            segments.next().is_some_and(|segment| {
                if part.starts_with('{') { !segment.is_empty() } else { part == segment }
            })
        };
        template.split('/').all(matches) && segments.next().is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_matches_one_template_or_none() {
        for (index, template) in ROUTES.iter().enumerate() {
            assert_eq!(find(&template.replace(['{', '}'], "")), Some(index), "{template}");
        }
        for path in ["", "*", "/v1/carts/", "/v1/carts/ann/", "/v1/carts/a/b", "/metrics/x"] {
            assert_eq!(find(path), None, "{path}");
        }
    }
}
