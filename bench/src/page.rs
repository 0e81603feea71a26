//! Measures the figures of `docs/benchmarks.md`, and writes them there and into the pages that
//! repeat them.
//!
//! `bench/page.template` has the sections with their commands, and with placeholders for the figures. The
//! commands run as they stand there, so the page shows the method that was used.

mod figures;
mod quiet;
mod section;

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use kontiki_base::tasks::Tasks;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use self::{figures::Figures, section::Section};
use crate::{
    api::servers,
    store::members::{Cluster, Product},
};

const TEMPLATE: &str = "bench/page.template";
const PAGE: &str = "docs/benchmarks.md";
/// The programs of `--peers`.
const PEERS: [&str; 2] = ["etcd", "kube-apiserver"];

#[derive(Clone, Debug, clap::Args)]
pub struct PageArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    kontiki: PathBuf,
    /// The commit that it was built from
    #[arg(long, value_name = "NAME")]
    build: String,
    /// Folder with etcd and kube-apiserver, and with the programs of a kubeadm cluster in kubeadm/
    #[arg(long, value_name = "DIR")]
    peers: PathBuf,
    /// Headings of the sections to measure [default: all that do not show this build yet]
    sections: Vec<String>,
}

/// Writes each section as soon as it is measured, and goes on after one that fails.
pub async fn run(args: &PageArgs, tasks: &Tasks) -> Result<()> {
    let sections = section::parse(&read(TEMPLATE)?);
    let headings = Vec::from_iter(sections.iter().map(|section| &section.heading));
    for name in &args.sections {
        ensure!(headings.contains(&name), "there is no section {name:?}; there are {headings:?}");
    }
    let texts = texts(args).await?;
    let mut failed = Vec::new();
    for section in &sections {
        let is_due = match args.sections.as_slice() {
            [] => !section.find_in(&read(PAGE)?)?.contains(&format!("`{}`", args.build)),
            names => names.contains(&section.heading),
        };
        if !is_due {
            continue;
        }
        writeln!(std::io::stderr(), "\n=== {}", section.heading)?;
        let figures = measure(section, args, texts.clone(), tasks).await;
        if let Err(error) = figures.and_then(|figures| write(section, &figures)) {
            tracing::error!("{}: {error:#}", section.heading);
            failed.push(&section.heading);
        }
    }
    ensure!(failed.is_empty(), "these sections have kept their earlier figures: {failed:?}");
    Ok(())
}

/// Returns the names of the build and the machine, and the versions of the peers.
async fn texts(args: &PageArgs) -> Result<Figures> {
    let mut figures = Figures::default();
    figures.name("build", &args.build);
    figures.name("machine", &quiet::machine()?);
    let peers = PEERS.map(|name| (name, args.peers.join(name), "--version"));
    for (name, program, flag) in peers.into_iter().chain([("nginx", "nginx".into(), "-v")]) {
        let output = Command::new(&program).arg(flag).output().await;
        let output = output.with_context(|| format!("cannot run {}", program.display()))?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        figures.name(name, version(&text).with_context(|| format!("{name} says {text:?}"))?);
    }
    Ok(figures)
}

fn version(text: &str) -> Option<&str> {
    let mut words = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    words.find(|word| word.split('.').filter(|part| !part.is_empty()).count() == 3)
}

async fn measure(
    section: &Section,
    args: &PageArgs,
    mut figures: Figures,
    tasks: &Tasks,
) -> Result<Figures> {
    for line in section.commands() {
        quiet::wait().await?;
        writeln!(std::io::stderr(), "$ {line}")?;
        let scratch = tempfile::tempdir()?;
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec 2>&1; {line}")]).kill_on_drop(true);
        shell.env("KONTIKI_BIN", std::path::absolute(&args.kontiki)?);
        shell.env("PEERS", std::path::absolute(&args.peers)?).env("DIR", scratch.path());
        let _server = match line.contains("$SERVER") {
            true => Some(serve(&args.kontiki, scratch.path(), &mut shell, tasks).await?),
            false => None,
        };
        figures.read(&watch(&mut shell).await.context(line)?)?;
    }
    Ok(figures)
}

/// Runs a command, shows its output as it comes, and returns it.
async fn watch(shell: &mut Command) -> Result<String> {
    let mut child = shell.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("stdout is a pipe")?).lines();
    let mut output = String::new();
    while let Some(line) = lines.next_line().await? {
        writeln!(std::io::stderr(), "{line}")?;
        output += &line;
        output.push('\n');
    }
    let status = child.wait().await?;
    ensure!(status.success(), "it has ended with {status}");
    Ok(output)
}

/// Starts a server without an agent, and puts the flags that name it into `$SERVER`.
async fn serve(
    binary: &Path,
    directory: &Path,
    shell: &mut Command,
    tasks: &Tasks,
) -> Result<Cluster> {
    let product = Product::Servers { program: binary.to_owned(), flags: Vec::new(), count: 1 };
    let cluster = Cluster::start(&product, directory, tasks).await?;
    let (_, pids) = servers::target(&cluster, tasks).await?;
    let kubeconfig = cluster.kubeconfig();
    shell.env("SERVER", format!("--kubeconfig={} --pid={}", kubeconfig.display(), pids[0].pid));
    Ok(cluster)
}

/// Changes no page unless all of the section's figures are there.
fn write(section: &Section, figures: &Figures) -> Result<()> {
    let page = read(PAGE)?;
    let earlier = section.find_in(&page)?;
    let mut pages = vec![(PAGE, page.replacen(earlier, &figures.fill(&section.text)?, 1))];
    for (path, rows) in &section.rows_elsewhere {
        let text = section::replace_rows(&read(path)?, &figures.fill(rows)?);
        pages.push((path, text.with_context(|| path.clone())?));
    }
    pages.into_iter().try_for_each(|(path, text)| Ok(fs::write(path, text)?))
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {path}; run this in a clone"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_the_first_number_of_three_parts() {
        for (text, expected) in [
            ("etcd Version: 3.6.5\nGo Version: go1.26.3\n", Some("3.6.5")),
            ("Kubernetes v1.34.3\n", Some("1.34.3")),
            ("nginx version: nginx/1.22.1\n", Some("1.22.1")),
            ("unknown flag ...", None),
        ] {
            assert_eq!(version(text), expected);
        }
    }

    /// A sentence that was changed in only one place would be lost at the next measurement.
    #[test]
    fn the_pages_have_the_words_of_the_template() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
        let page = read(PAGE);
        let sections = section::parse(&read(TEMPLATE));
        assert!(!sections.is_empty());
        for section in sections {
            let text = section.find_in(&page).unwrap();
            assert!(fits(&section.text, text), "{PAGE} and {TEMPLATE} differ in {text}");
            for (path, rows) in &section.rows_elsewhere {
                for row in rows.lines() {
                    assert!(read(path).lines().any(|line| fits(row, line)), "{path} lacks {row}");
                }
            }
        }
    }

    /// Whether a text is the template, with a few words in the place of each placeholder.
    fn fits(template: &str, text: &str) -> bool {
        const FIGURE_BYTES_MAX: usize = 80;
        let Some((words, rest)) = template.split_once('{') else { return template == text };
        let Some(text) = text.strip_prefix(words) else { return false };
        let rest = rest.split_once('}').unwrap().1;
        let ends = ["\n", "|", ". "].into_iter().filter_map(|end| text.find(end));
        let longest = ends.fold(FIGURE_BYTES_MAX, usize::min);
        (1..=longest).any(|length| text.get(length..).is_some_and(|text| fits(rest, text)))
    }

    #[test]
    fn a_text_with_more_or_other_words_does_not_fit() {
        for (text, expected) in [
            ("It took 6.9 to 7.5 s.", true),
            ("It took 7 ms.", false),
            ("It took 7 s. That takes 8 s.", false),
            ("It took\n7 s.", false),
        ] {
            assert_eq!(fits("It took {time} s.", text), expected, "{text}");
        }
    }
}
