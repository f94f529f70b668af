//! A mock schema registry that requires the user `reader` and the password `secret`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

pub(crate) struct MockRegistry {
    pub(crate) url: String,
    answers: Arc<Mutex<BTreeMap<String, (u16, Value)>>>,
}

impl MockRegistry {
    /// Serves until the test process ends.
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let registry = Self { url, answers: Arc::default() };
        let answers = Arc::clone(&registry.answers);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
                let (status, body) = match answers.lock().expect("no panic").get(path) {
                    _ if !head.iter().any(|line| line.ends_with("Basic cmVhZGVyOnNlY3JldA==")) => (401, json!({})),
                    Some(answer) => answer.clone(),
                    None => (404, json!({ "error_code": 40403 })),
                };
                drop(write!(stream, "HTTP/1.1 {status} Mock\r\nconnection: close\r\n\r\n{body}"));
            }
        });
        registry
    }

    pub(crate) fn set(&self, path: &str, status: u16, body: Value) {
        self.answers.lock().expect("no panic").insert(path.to_owned(), (status, body));
    }
}
