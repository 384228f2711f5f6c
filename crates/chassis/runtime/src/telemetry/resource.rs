//! The resource: the attributes that say which node spans and metrics come from.

use opentelemetry::KeyValue;
use opentelemetry_sdk::{Resource, resource::TelemetryResourceDetector};

use super::variables::Variables;

const SERVICE_NAME: &str = "service.name";

/// The identity of a process in what it exports.
#[derive(Clone, Debug)]
pub struct Program {
    name: &'static str,
    role: Option<&'static str>,
    node_id: Option<i64>,
}

impl Program {
    /// A node. `name` is its program's and the default service name (`semel-broker`); `role` is `semel.node.role` (`broker`).
    #[must_use]
    pub const fn node(name: &'static str, role: &'static str) -> Self {
        Self { name, role: Some(role), node_id: None }
    }

    /// With the id of a broker or a controller. OTLP has no number above `i64::MAX`, so such an id is left out.
    #[must_use]
    pub fn with_node_id(self, node_id: impl TryInto<i64>) -> Self {
        Self { node_id: node_id.try_into().ok(), ..self }
    }

    fn attributes(&self) -> Vec<KeyValue> {
        let (host, pid) = (host_name(), i64::from(std::process::id()));
        // A node's id outlasts restarts, so that its series go on.
        let instance = format!(
            "{}-{}@{}",
            self.role.unwrap_or(self.name),
            self.node_id.unwrap_or(pid),
            host.as_deref().unwrap_or("localhost")
        );
        let mut attributes = vec![
            KeyValue::new(SERVICE_NAME, self.name),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("service.instance.id", instance),
            KeyValue::new("process.pid", pid),
        ];
        attributes.extend(host.map(|host| KeyValue::new("host.name", host)));
        attributes.extend(self.role.map(|role| KeyValue::new("semel.node.role", role)));
        attributes.extend(self.node_id.map(|id| KeyValue::new("semel.node.id", id)));
        attributes
    }
}

impl Default for Program {
    /// `semel`, where it is no node.
    fn default() -> Self {
        Self { name: "semel", role: None, node_id: None }
    }
}

/// The program's attributes. Over them go `OTEL_RESOURCE_ATTRIBUTES`, then `OTEL_SERVICE_NAME`, then a `configured` service name that is
/// not the program's.
pub(super) fn read(configured: &str, program: &Program, variables: &mut Variables) -> Resource {
    let given = variables.pairs("OTEL_RESOURCE_ATTRIBUTES", "KEY=VALUE", |key, value| {
        Some(KeyValue::new(key.to_owned(), value.to_owned()))
    });
    let mut name = variables.text("OTEL_SERVICE_NAME");
    if configured != program.name
        && name.replace(configured.to_owned()).is_some_and(|name| name != configured)
    {
        variables.warn("OTEL_SERVICE_NAME is ignored: telemetry.service-name takes precedence".to_owned());
    }
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(program.attributes())
        .with_attributes(given.unwrap_or_default())
        .with_attributes(name.map(|name| KeyValue::new(SERVICE_NAME, name)))
        .build()
}

fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .or_else(|| std::env::var("HOSTNAME").ok())?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
}
