//! A node's use of its process's resources: the log and file descriptors.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{
    bootstrap::reserve,
    command::cartwheel,
    running::{MAX_WAIT, eventually},
};

/// Starts a node that may open this many files.
fn serve(dir: &Path, files: u32, arguments: &[&str], log: impl Into<Stdio>) -> Child {
    Command::new("sh")
        .args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")])
        .args([env!("CARGO_BIN_EXE_cartwheel"), "serve", "--data", "n1", "--name", "n1"])
        .arg("--die-with-parent")
        .args(arguments)
        .current_dir(dir)
        .stderr(log)
        .spawn()
        .expect("it starts")
}

fn exit_code(mut node: Child) -> Option<i32> {
    let (sender, ended) = mpsc::channel();
    std::thread::spawn(move || sender.send(node.wait()));
    ended.recv_timeout(MAX_WAIT).expect("the node ends").expect("its status").code()
}

fn stop(node: Child) {
    kill_process(Pid::from_child(&node), Signal::TERM).expect("it runs");
    assert_eq!(exit_code(node), Some(0));
}

/// Sends a request. Returns its connection, which stays open, if the status is 200.
fn get(http: &str, path: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(http).ok()?;
    stream.set_read_timeout(Some(MAX_WAIT)).expect("a timeout");
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).ok()?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).ok()?;
    (&status == b"HTTP/1.1 200").then_some(stream)
}

#[test]
fn node_serves_and_stops_while_its_log_blocks() {
    let (mut log, _unread) = UnixStream::pair().expect("sockets");
    log.set_nonblocking(true).expect("a socket option");
    let full = std::iter::repeat_with(|| log.write(b".")).find_map(Result::err);
    assert_eq!(full.map(|error| error.kind()), Some(ErrorKind::WouldBlock));
    log.set_nonblocking(false).expect("a socket option");

    let dir = tempfile::tempdir().expect("a directory");
    let (address, _port) = reserve();
    let node = serve(dir.path(), 256, &["--listen", &address], OwnedFd::from(log));
    assert_eq!(cartwheel(&["init", &address]).0, 0);
    stop(node);
}

#[test]
fn pool_beyond_the_descriptor_limit_does_not_starve_probes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (address, _port) = reserve();
    let (http, _http_port) = reserve();
    let node = serve(dir.path(), 256, &["--listen", &address, "--http", &http], Stdio::null());
    assert_eq!(cartwheel(&["init", &address]).0, 0);
    eventually("the only member is ready", || get(&http, "/ready").is_some());
    let mut pool: Vec<_> = (0..300).map(|_| get(&http, "/").expect("the console")).collect();
    for path in ["/health", "/ready", "/metrics"] {
        assert!(get(&http, path).is_some(), "{path}");
    }
    pool[0].read_to_end(&mut Vec::new()).expect("the oldest connection is closed");
    stop(node);
}

#[test]
fn too_few_descriptors_are_refused_in_the_format_of_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("log");
    let log = File::create(&path).expect("a file");
    assert_eq!(exit_code(serve(dir.path(), 255, &["--log-format", "json"], log)), Some(254));
    let log = fs::read_to_string(path).expect("a log");
    let line: Value = serde_json::from_str(&log).expect(&log);
    assert_eq!(line["level"], "ERROR");
    assert!(line["message"].as_str().is_some_and(|text| text.contains("at least 256")), "{log}");
}
