//! A queue that the metadata has lost.

use std::fs;

use anyhow::{Result, ensure};
use semel_tests::programs::Programs;
use semel_tests::{tools, wait};

use super::{LIMIT, Queue, check_outputs, publish, reading, start};
use crate::messaging::stubs::Stubs;

#[test]
fn a_queue_that_is_created_again_after_an_import_keeps_its_jobs() -> Result<()> {
    let (mut node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    publish(&stubs, "in", 0..3)?;
    queue.finish(&queue.take(1)?)?;
    queue.kill(&queue.take(1)?, "dead")?;
    node.stop()?;
    fs::remove_dir_all(node.data().join("controller"))?;
    let mut import = Programs::default().command("semel")?;
    import.arg("import").arg(node.data().join("log")).args(["--in-place", "--to"]).arg(node.data());
    tools::run(import, None, LIMIT)?.ok()?;
    node.launch()?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    let queue = wait::until("the queue", LIMIT, || Ok(Queue::create(&stubs, "q", reading("in")).ok()))?;
    ensure!(queue.redrive(&[])? == 1);
    queue.finish(&queue.take(2)?)?;
    ensure!(queue.counts()? == [0; 5]);
    check_outputs(&stubs, "out", 0..3)
}
