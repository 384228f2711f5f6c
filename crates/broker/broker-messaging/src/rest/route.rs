//! The operations, with their paths and parameters.

use hyper::StatusCode;
use percent_encoding::percent_decode_str;

use crate::rest::problem::Problem;

pub(crate) const OPENAPI: &str = include_str!("../../openapi.json");

const ROUTES: [(&str, &str, Operation); 14] = [
    ("GET", "/openapi.json", Operation::OpenApi),
    ("GET", "/v1/topics/{topic}", Operation::DescribeTopic),
    ("GET", "/v1/topics/{topic}/records", Operation::Read),
    ("POST", "/v1/topics/{topic}/records", Operation::Publish),
    ("POST", "/v1/topics/{topic}/batches", Operation::PublishBatch),
    ("GET", "/v1/queues", Operation::Queue(QueueOperation::List)),
    ("GET", "/v1/queues/{queue}", Operation::Queue(QueueOperation::Describe)),
    ("PUT", "/v1/queues/{queue}", Operation::Queue(QueueOperation::Put)),
    ("DELETE", "/v1/queues/{queue}", Operation::Queue(QueueOperation::Delete)),
    ("GET", "/v1/queues/{queue}/jobs", Operation::Queue(QueueOperation::ListJobs)),
    ("POST", "/v1/queues/{queue}/receive", Operation::Queue(QueueOperation::Receive)),
    ("POST", "/v1/queues/{queue}/settle", Operation::Queue(QueueOperation::Settle)),
    ("POST", "/v1/queues/{queue}/redrive", Operation::Queue(QueueOperation::Redrive)),
    ("POST", "/v1/queues/{queue}/discard", Operation::Queue(QueueOperation::Discard)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    OpenApi,
    DescribeTopic,
    Read,
    Publish,
    PublishBatch,
    Queue(QueueOperation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOperation {
    List,
    Describe,
    Put,
    Delete,
    ListJobs,
    Receive,
    Settle,
    Redrive,
    Discard,
}

impl Operation {
    /// A request's operation, and the topic or queue in its path.
    pub(crate) fn of(method: &str, path: &str) -> Result<(Self, String), Problem> {
        let mut allowed = Vec::new();
        for (known, pattern, operation) in ROUTES {
            let Some(name) = name_in(path, pattern) else { continue };
            let methods = if known == "GET" { &["GET", "HEAD"][..] } else { &[known] };
            if methods.contains(&method) {
                return Ok((operation, percent_decode_str(name).decode_utf8_lossy().into_owned()));
            }
            allowed.extend_from_slice(methods);
        }
        if allowed.is_empty() {
            return Err(Problem::new(
                StatusCode::NOT_FOUND,
                "UNKNOWN_PATH",
                "there is no such path; see /openapi.json",
            ));
        }
        Err(Problem::method_not_allowed(&allowed.join(", ")))
    }

    /// In metrics, and in the OpenAPI document.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::OpenApi => "openapi",
            Self::DescribeTopic => "describe_topic",
            Self::Read => "read",
            Self::Publish => "publish",
            Self::PublishBatch => "publish_batch",
            Self::Queue(QueueOperation::List) => "list_queues",
            Self::Queue(QueueOperation::Describe) => "describe_queue",
            Self::Queue(QueueOperation::Put) => "put_queue",
            Self::Queue(QueueOperation::Delete) => "delete_queue",
            Self::Queue(QueueOperation::ListJobs) => "list_jobs",
            Self::Queue(QueueOperation::Receive) => "receive",
            Self::Queue(QueueOperation::Settle) => "settle",
            Self::Queue(QueueOperation::Redrive) => "redrive",
            Self::Queue(QueueOperation::Discard) => "discard",
        }
    }

    pub(crate) const fn parameters(self) -> &'static [&'static str] {
        match self {
            Self::Read => &[
                "partition",
                "offset",
                "log_id",
                "limit",
                "wait_ms",
                "isolation",
                "encoding",
                "last_event_id",
            ],
            Self::Publish => &["key", "header", "timestamp_ms", "partition", "expected_offset", "timeout_ms"],
            Self::PublishBatch => &["partition", "expected_offset", "timeout_ms"],
            Self::Queue(QueueOperation::ListJobs) => {
                &["state", "limit", "page", "with_records", "id", "encoding"]
            }
            Self::Queue(QueueOperation::Receive) => &["encoding"],
            Self::OpenApi | Self::DescribeTopic | Self::Queue(_) => &[],
        }
    }
}

fn name_in<'a>(path: &'a str, pattern: &str) -> Option<&'a str> {
    let Some((before, after)) = pattern.split_once("{topic}").or_else(|| pattern.split_once("{queue}"))
    else {
        return (path == pattern).then_some("");
    };
    path.strip_prefix(before)?.strip_suffix(after).filter(|name| !name.is_empty() && !name.contains('/'))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_openapi_document_has_exactly_these_routes_and_parameters() {
        let document: Value = serde_json::from_str(OPENAPI).unwrap();
        let paths = document["paths"].as_object().unwrap();
        assert_eq!(paths.values().map(|path| path.as_object().unwrap().len()).sum::<usize>(), ROUTES.len());
        for (method, path, operation) in ROUTES {
            let described = &paths[path][method.to_lowercase()];
            assert_eq!(described["operationId"], operation.name());
            let names: Vec<_> = (described["parameters"].as_array().into_iter().flatten())
                .map(|one| document.pointer(&one["$ref"].as_str().unwrap()[1..]).unwrap())
                .filter(|one| one["in"] == "query")
                .map(|one| one["name"].as_str().unwrap())
                .collect();
            assert_eq!(names, operation.parameters(), "{method} {path}");
        }
    }
}
