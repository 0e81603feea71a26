//! A session of ChromeDriver: HTTP and JSON on a loopback port.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, bail};
use kontiki_json::{Value, json};
use kontiki_tests::TIMEOUT;

pub(crate) struct Session {
    driver: Child,
    port: u16,
    /// `/session/ID`.
    path: String,
}

impl Session {
    /// Starts Chromium with its profile and its certificates below `home`.
    pub(crate) fn start(home: &Path) -> Result<Session> {
        let driver = Command::new("chromedriver")
            .arg("--port=0")
            .env("HOME", home)
            .env_remove("XDG_DATA_HOME")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot start chromedriver; `cargo xtask setup` installs it")?;
        let mut session = Session { driver, port: 0, path: "/session".to_owned() };
        let output = BufReader::new(session.driver.stdout.as_mut().context("no stdout")?);
        let port = output.lines().map_while(Result::ok).find_map(|line| {
            line.split_once("successfully on port ")?.1.trim_end_matches('.').parse().ok()
        });
        session.port = port.context("chromedriver has not named its port")?;
        let created = session.post("", &capabilities(home)?)?;
        session.path = format!("/session/{}", created["sessionId"].as_str().context("no ID")?);
        Ok(session)
    }

    /// Sends a command and returns its value.
    pub(crate) fn post(&self, command: &str, body: &Value) -> Result<Value> {
        self.send("POST", command, &body.to_string())
    }

    fn send(&self, method: &str, command: &str, body: &str) -> Result<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(2 * TIMEOUT))?;
        let (path, length) = (&self.path, body.len());
        let head = format!("Host: 127.0.0.1\r\nContent-Length: {length}\r\n");
        stream.write_all(
            format!("{method} {path}{command} HTTP/1.1\r\n{head}\r\n{body}").as_bytes(),
        )?;
        let mut reader = BufReader::new(stream);
        let mut length = 0;
        for line in reader.by_ref().lines() {
            let line = line?.to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            } else if line.is_empty() {
                break;
            }
        }
        let mut json = vec![0; length];
        reader.read_exact(&mut json)?;
        let value = serde_json::from_slice::<Value>(&json)?["value"].take();
        if value["error"].is_string() {
            bail!("{command}: {}", value["message"]);
        }
        Ok(value)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.send("DELETE", "", "");
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

fn capabilities(home: &Path) -> Result<Value> {
    use std::os::unix::fs::MetadataExt;
    let profile = format!("--user-data-dir={}", home.join("profile").display());
    let mut arguments = vec![
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--disable-component-update",
        "--no-proxy-server",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        "--window-size=1280,900",
        &profile,
    ];
    // As root, Chromium starts only without its sandbox.
    if home.metadata()?.uid() == 0 {
        arguments.push("--no-sandbox");
    }
    // In place of the dialog in which a user picks the certificate.
    let choice = json!({"https://127.0.0.1:*,*": {"setting": {"filters": [{}]}}});
    let settings = json!({"exceptions": {"auto_select_certificate": choice}});
    let preferences = json!({"profile": {"content_settings": settings}});
    Ok(json!({"capabilities": {"alwaysMatch": {
        "goog:chromeOptions": {"args": arguments, "prefs": preferences},
        "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
        "timeouts": {"script": TIMEOUT.as_secs() * 1000},
    }}}))
}
