//! Tests of the router without a cluster: which requests reach their route.

use std::{io, net::SocketAddr, path::Path, time::UNIX_EPOCH};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{StatusCode, header::ALLOW},
    response::Response,
    routing::get,
};
use futures::stream;
use serde_json::Value as Json;
use tower_service::Service;

use crate::{
    DESCRIPTION, Site, start,
    tokens::{self, Grant, Right},
};

fn router(needs_tokens: bool, token_file: Option<&Path>) -> Router {
    let site = Site {
        node: SocketAddr::from(([127, 0, 0, 1], 0)),
        local: None,
        tls: None,
        is_local: false,
        needs_tokens,
        token_file: token_file.map(Path::to_owned),
        body_budget_bytes: 16 << 20,
        pages: Router::new().route("/metrics", get(async || "")),
    };
    start(site).0
}

/// Returns the method and an example path of every operation in the OpenAPI description, except for
/// the probes, which the node serves itself.
fn described(bucket: &str) -> Vec<(String, String)> {
    let description: Json = serde_json::from_str(DESCRIPTION).expect("it is JSON");
    let mut all = Vec::new();
    for (path, operations) in description["paths"].as_object().expect("there are paths") {
        let mut path = path.replace("{bucket}", bucket).replace(['{', '}'], "");
        if path.starts_with("/v1/carts") {
            path += &format!("?bucket={bucket}");
        }
        let methods = operations.as_object().expect("an object").keys();
        let methods = methods.filter(|name| *name != "parameters");
        all.extend(methods.map(|method| (method.to_uppercase(), path.clone())));
    }
    all.retain(|(_, path)| !["/health", "/ready"].contains(&path.as_str()));
    all
}

/// Returns every operation that shows or changes something about the cluster or `bucket`.
fn protected(bucket: &str) -> Vec<(String, String)> {
    let pages = ["/", "/metrics"].map(|path| ("GET".to_owned(), path.to_owned()));
    [described(bucket), pages.to_vec()].concat()
}

async fn call(router: &mut Router, token: &str, method: &str, path: &str, body: Body) -> Response {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("authorization", format!("Bearer {token}")).body(body);
    router.call(request.expect("a request")).await.expect("a response")
}

fn create(file: &Path, name: &str, right: Right, prefix: &str) -> String {
    let grant = Grant { right, prefix: prefix.to_owned() };
    tokens::create(file, name, grant, None).expect("a token")
}

#[tokio::test]
async fn every_described_route_exists() {
    let mut router = router(false, None);
    let mut methods = async |path: &str| {
        let response = call(&mut router, "", "TRACE", path, Body::empty()).await;
        let allowed = response.headers().get(ALLOW).and_then(|allowed| allowed.to_str().ok());
        allowed.unwrap_or_default().to_owned()
    };
    assert!(methods("/v1/nothing").await.is_empty());
    for (method, path) in described("default") {
        let allowed = methods(&path).await;
        assert!(allowed.split(',').any(|known| known == method), "{method} {path}: {allowed}");
    }
}

#[tokio::test]
async fn request_without_a_valid_token_is_refused_before_its_body_is_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let [file, other, empty, broken, missing] =
        ["tokens", "other", "empty", "broken", "missing"].map(|name| dir.path().join(name));
    let admin = Grant { right: Right::Admin, prefix: String::new() };
    let expired = tokens::create(&file, "old", admin, Some(UNIX_EPOCH)).expect("a token");
    let foreign = create(&other, "ann", Right::Admin, "");
    std::fs::write(&empty, "").expect("a file");
    std::fs::write(&broken, "[").expect("a file");
    let mut operations = protected("default");
    operations.extend(["/v1/openapi.json", "/nothing"].map(|path| ("GET".into(), path.into())));
    for file in [Some(&*file), Some(&*empty), Some(&*broken), Some(&*missing), None] {
        let mut router = router(true, file);
        for (method, path) in &operations {
            for token in ["", &expired, &foreign] {
                let endless = Body::from_stream(stream::pending::<io::Result<Vec<u8>>>());
                let status = call(&mut router, token, method, path, endless).await.status();
                assert_eq!(status, StatusCode::UNAUTHORIZED, "{file:?}: {method} {path}");
            }
        }
    }
}

#[tokio::test]
async fn write_with_a_read_token_is_refused_before_its_body_is_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("tokens");
    let reader = create(&file, "reader", Right::Read, "");
    let endless = Body::from_stream(stream::pending::<io::Result<Vec<u8>>>());
    let path = "/v1/buckets/default/keys/k";
    let response = call(&mut router(true, Some(&file)), &reader, "PUT", path, endless).await;
    assert_eq!(response.status(), StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn every_route_checks_right_prefix_and_the_reserved_bucket() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("tokens");
    let admin = create(&file, "ann", Right::Admin, "");
    let of_shop = create(&file, "shop", Right::Admin, "shop-");
    let writer = create(&file, "writer", Right::Write, "");
    let reader = create(&file, "reader", Right::Read, "");
    let mut router = router(true, Some(&file));
    let mut is_forbidden = async |token: &str, method: &str, path: &str| {
        let response = call(&mut router, token, method, path, Body::empty()).await;
        assert_ne!(response.status(), StatusCode::UNAUTHORIZED, "{method} {path}");
        response.status() == StatusCode::FORBIDDEN
    };
    for bucket in ["shop-carts", "shop", "system"] {
        for (method, path) in protected(bucket) {
            let is_reserved = path.contains("system");
            let needs_admin = is_reserved || path.contains("copies");
            for (token, expected) in [
                (&admin, is_reserved),
                (&of_shop, !path.contains("shop-")),
                (&writer, needs_admin),
                (&reader, needs_admin || method != "GET"),
            ] {
                assert_eq!(is_forbidden(token, &method, &path).await, expected, "{method} {path}");
            }
        }
    }
    assert!(is_forbidden(&of_shop, "GET", "/v1/carts/shop-ann").await, "its bucket is carts");
    assert!(is_forbidden(&admin, "GET", "/v1/buckets/%73ystem/keys/k").await);
    assert!(!is_forbidden(&of_shop, "GET", "/v1/openapi.json").await);
}
