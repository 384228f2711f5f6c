//! `semel-broker` as a process.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

const CLEAN_MARK: &str = ".kafka_cleanshutdown";

/// Waits until `condition` holds.
fn until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if condition() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("{what} did not happen");
}

#[test]
fn a_signal_while_no_controller_is_there_ends_the_process_cleanly() {
    let temporary = tempfile::tempdir().unwrap();
    let logs = temporary.path().join("logs");
    let file = temporary.path().join("broker.toml");
    // Nothing listens on port 1.
    let text = format!(
        "node-id = 0\nlog-dirs = [{logs:?}]\ncontrollers = [\"127.0.0.1:1\"]\n\
         kafka.listen = \"127.0.0.1:0\"\ngrpc.listen = \"127.0.0.1:0\"\nhttp.listen = \"127.0.0.1:0\"\n"
    );
    std::fs::write(&file, text).unwrap();
    let mark = logs.join(CLEAN_MARK);
    for run in 0..2 {
        let mut broker = Command::new(env!("CARGO_BIN_EXE_semel-broker"))
            .arg("--config")
            .arg(&file)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        match run {
            0 => until("the first opening", || logs.join("meta.properties").is_file()),
            _ => until("the mark's removal", || !mark.exists()),
        }
        kill_process(Pid::from_child(&broker), Signal::TERM).unwrap();
        until("the end", || broker.try_wait().unwrap().is_some());
        let output = broker.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        assert!(output.stdout.is_empty(), "it said that it is ready");
        if run == 0 {
            assert!(!mark.exists(), "a new directory was never properly ended");
            std::fs::write(&mark, r#"{"version":0,"brokerEpoch":7}"#).unwrap();
        } else {
            assert_eq!(std::fs::read_to_string(&mark).unwrap(), r#"{"version":0,"brokerEpoch":7}"#);
        }
    }
}
