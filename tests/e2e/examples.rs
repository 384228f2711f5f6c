//! The gRPC examples of other languages, with stubs that their own tools make from `proto/`.

mod orders;

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::node::Dev;
use semel_tests::tools;

const LANGUAGES: [&str; 3] = ["python", "go", "typescript"];

fn example(language: &str, name: &str) -> Command {
    let (root, examples) = (tools::root(), tools::root().join("docs/examples/grpc"));
    let (program, script) = match language {
        "python" => (root.join(".tools/grpc/bin/python"), Some(examples.join(format!("python/{name}.py")))),
        "go" => (root.join(format!(".tools/bin/semel-{name}-go")), None),
        _ => ("node".into(), Some(root.join(format!(".tools/examples/grpc/typescript/dist/{name}.js")))),
    };
    let mut command = Command::new(program);
    command.args(script).env("PYTHONPATH", root.join(".tools/grpc/stubs"));
    command
}

fn check(mut example: Command) -> Result<()> {
    let mut node = Dev::start()?;
    example.arg(node.addresses().grpc.to_string()).arg("example");
    let said = tools::run(example, None, Duration::from_secs(120))?.ok()?;
    // What was taken back does not count; what was sent twice does once.
    let expected = "written at 0, and at 0 when sent again\n\
                    read back: paid shipped\n\
                    counts: paid\n\
                    counts: shipped\n\
                    counts: refunded\n\
                    refused: UNKNOWN_TOPIC_OR_PARTITION\n";
    ensure!(said == expected, "{said}");
    node.stop()
}

#[test]
fn grpc_from_python() -> Result<()> {
    let mut example = Command::new(tools::root().join(".tools/grpc/bin/python"));
    example.arg("-u").arg(tools::root().join("docs/examples/grpc/python/example.py"));
    example.env("PYTHONPATH", tools::root().join(".tools/grpc/stubs"));
    check(example)
}

#[test]
fn grpc_from_python_with_the_stubs_of_the_last_release() -> Result<()> {
    let (python, stubs) = (tools::root().join(".tools/grpc/bin/python"), tempfile::tempdir()?);
    let mut generate = Command::new("sh");
    generate.args(["-c", r#""$0" -m grpc_tools.protoc -I proto --python_out="$1" --grpc_python_out="$1" proto/semel/v1/*.proto"#]);
    generate.arg(&python).arg(stubs.path()).current_dir(tools::last_release()?);
    tools::run(generate, None, Duration::from_secs(120))?.ok()?;
    let mut example = Command::new(python);
    example.arg("-u").arg(tools::last_release()?.join("docs/examples/grpc/python/example.py"));
    example.env("PYTHONPATH", stubs.path());
    check(example)
}

#[test]
fn grpc_from_go() -> Result<()> {
    check(Command::new(tools::root().join(".tools/bin/semel-example-go")))
}
