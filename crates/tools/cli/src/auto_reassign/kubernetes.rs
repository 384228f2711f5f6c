//! The Kubernetes API, as a pod's service account reaches it.

use std::{path::Path, time::Duration};

use hyper::{Method, StatusCode};
use semel_http_client::Endpoint;
use serde_json::{Value, json};

use crate::failure::Failure;

/// Has the files `token`, `ca.crt` and `namespace`.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Api {
    server: String,
    authorization: String,
    namespace: String,
}

impl Api {
    pub(super) fn of_pod() -> Result<Self, Failure> {
        let [Ok(host), Ok(port)] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(std::env::var)
        else {
            return Err(Failure::advised(
                "this command runs only in a Kubernetes pod",
                "set the Helm value volumeReplacement.enabled=true",
            ));
        };
        let read = |file| {
            let name = format!("{ACCOUNT}/{file}");
            std::fs::read_to_string(&name).map_err(|cause| Failure::Read { name, cause })
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        Ok(Self {
            server: format!("https://{host}:{port}/api/v1"),
            authorization: format!("Bearer {}", read("token")?.trim()),
            namespace: read("namespace")?.trim().to_owned(),
        })
    }

    /// The path of an object in the pod's namespace.
    pub(super) fn path(&self, resource: &str, name: &str) -> String {
        format!("namespaces/{}/{resource}/{name}", self.namespace)
    }

    /// Null if there is no such object.
    pub(super) async fn get(&self, path: &str) -> Result<Value, Failure> {
        self.call(Method::GET, path, "application/json", String::new()).await
    }

    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<(), Failure> {
        self.call(Method::PATCH, path, "application/merge-patch+json", patch.to_string()).await.map(drop)
    }

    /// Deletes `object`, and never a later one of its name.
    pub(super) async fn delete(&self, path: &str, object: &Value) -> Result<(), Failure> {
        let options = json!({"preconditions": {"uid": object["metadata"]["uid"]}});
        self.call(Method::DELETE, path, "application/json", options.to_string()).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, content: &str, body: String) -> Result<Value, Failure> {
        let failed =
            |why: &dyn std::fmt::Display| Failure::other(format!("Kubernetes: {method} {path}: {why}"));
        let (url, ca_file) = (format!("{}/{path}", self.server), Path::new(ACCOUNT).join("ca.crt"));
        let endpoint = Endpoint::parse(&url, Some(ca_file)).map_err(|error| failed(&error))?;
        let headers = [("authorization", self.authorization.as_str()), ("content-type", content)];
        let response = tokio::time::timeout(TIMEOUT, endpoint.send(method.clone(), &headers, body)).await;
        let response = response.map_err(|_| failed(&"no response"))?.map_err(|error| failed(&error))?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Value::Null);
        }
        let object: Value = serde_json::from_slice(&response.body).map_err(|_| failed(&response.status))?;
        if response.status.is_success() { Ok(object) } else { Err(failed(&text(&object["message"]))) }
    }
}

/// Empty unless it is a string.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// None unless it is an array.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The bytes of a quantity such as `20Gi`.
pub(super) fn bytes(quantity: &str) -> Option<f64> {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let (prefix, base) = match quantity[number.len()..].strip_suffix('i') {
        Some(prefix) => (prefix, 1024_f64),
        None => (&quantity[number.len()..], 1000.0),
    };
    let (power, _) = (0..)
        .zip(["", "k", "M", "G", "T", "P", "E"])
        .find(|(_, one)| *one == prefix || one.to_uppercase() == prefix)?;
    Some(number.parse::<f64>().ok()? * base.powi(power))
}
