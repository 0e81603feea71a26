//! Runs the tests of the Python client in `python/flows.py`. `cargo xtask setup` installs it.

use std::{path::Path, process::Command};

use anyhow::Result;
use kontiki_tests::{command::run, server::Server};

#[tokio::test(flavor = "multi_thread")]
async fn python_client_works() -> Result<()> {
    let python = kontiki_testkit::programs::python()?;
    let mut server = Server::new("one")?;
    server.start_ready().await?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/flows.py");
    let mut command = Command::new(python);
    command.arg(script).arg("api").env("KUBECONFIG", server.kubeconfig());
    let output = run(command, None)?.success()?;
    assert_eq!(output.trim(), "all is well");
    Ok(())
}
