//! Tests what the install script decides and refuses. Scripts stand in for the binary and for
//! systemd.

use std::{fs, path::Path};

use anyhow::Result;
use kontiki_lab::{Lab, Options};

use crate::machine::Machine;

const SCRIPT: &str = "../../xtask/packaging/install.sh";
const INSTALL: &str = "sh /mnt/install.sh --from /srv/k.tar.gz";
const UNINSTALL: &str = "sh /mnt/install.sh --uninstall";

/// The script that sets up the stand-ins. The service runs only with the token `right`, and its log
/// repeats the token.
const SETUP: &str = r#"
mkdir -p /run/systemd/system /srv/k/bin /srv/k/share/kontiki /srv/k/lib/systemd/system
cd /srv
touch calls k/share/kontiki/config.yaml k/lib/systemd/system/kontiki-agent.service
program() { printf '#!/bin/sh\n%s\n' "$2" >$1; chmod +x $1; }
program k/bin/kontiki 'case $1 in
    --version) echo kontiki 1.2.3 ;;
    doctor) cat /srv/finding 2>/dev/null || echo "ok       servers" ;;
    installer)
        if [ "$2" = setting ]; then
            sed "s/^$3: .//; s/.$//" /etc/kontiki/config.yaml.d/$3.yaml 2>/dev/null || :
        else
            rm -r /etc/kontiki
        fi ;;
    reset) [ "$3" = --force ] && rm /var/lib/kontiki/cluster.json ;;
esac'
program /usr/bin/systemctl 'case $* in
    show*) grep -c right /etc/kontiki/config.yaml.d/token.yaml || : ;;
    *is-enabled*) exit 1 ;;
    *start* | stop*) echo "$*" >>/srv/calls ;;
esac'
program /usr/bin/journalctl 'echo the server refuses; cat /etc/kontiki/config.yaml.d/token.yaml'
tar -czf k.tar.gz k
sha256sum k.tar.gz >SHA256SUMS
cp k.tar.gz unlisted.tar.gz
cp k.tar.gz /tmp
"#;

fn machine(lab: &Lab) -> Result<Machine<'_>> {
    let machine = Machine::new(lab.host("n1")?)?;
    let script = fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join(SCRIPT))?;
    machine.attach(&script.with_file_name(""))?;
    machine.shell(SETUP)?;
    Ok(machine)
}

/// Runs a command that must fail, and returns its output.
fn failure(machine: &Machine, command: &str) -> Result<String> {
    machine.shell(&format!("! {command} 2>&1"))
}

#[test]
fn a_refused_or_truncated_script_changes_nothing() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    let before = machine.files()?;
    for (arguments, reason) in [
        ("--sha256 00", "instead of 00; download it again"),
        ("--from /srv/unlisted.tar.gz", "SHA256SUMS does not list unlisted.tar.gz"),
        ("--from /tmp/k.tar.gz", "put SHA256SUMS next to it"),
        ("--from /srv/none.tar.gz", "cannot get none.tar.gz"),
        ("--agent", "an agent needs --join"),
        ("--join one", "--join needs KONTIKI_TOKEN"),
        ("--token secret", "a token needs --join"),
        ("--join 'one two' --token secret", "--join takes HOST"),
        ("--join --token secret", "--join needs a value"),
        ("--token \"secret'\"", "the token has a space or a quote"),
        ("--tokn=secret", "there is no option --tokn;"),
        ("secret", "belongs to no option"),
        ("--timeout 2m", "a number of seconds"),
        ("--force", "need --uninstall"),
    ] {
        let output = failure(&machine, &format!("{INSTALL} {arguments}"))?;
        assert!(output.contains(reason) && !output.contains("secret"), "{arguments}: {output}");
    }
    machine.shell(
        "for n in $(seq 2 20) $(seq 100 500 9000); do \
         head -c -$n /mnt/install.sh | sh -s -- --from /srv/k.tar.gz || :; done",
    )?;
    machine.has_only(&before)
}

#[test]
fn a_start_that_times_out_shows_what_the_doctor_finds() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    machine.shell("echo 'error    servers: the clock is behind' >/srv/finding")?;
    let join = format!("{INSTALL} --agent --join one --token right --timeout 1");
    let output = failure(&machine, &join)?;
    assert!(output.contains("the clock is behind") && output.contains("not ready"), "{output}");
    Ok(())
}

#[test]
fn a_clock_that_jumps_ahead_does_not_end_the_wait() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    // The second look at this clock shows a time that is years after the first.
    let date = "#!/bin/sh\nprintf 10000 >>/srv/time; cat /srv/time";
    machine.shell(&format!("echo '{date}' >/usr/local/bin/date; chmod +x /usr/local/bin/date"))?;
    let join = format!("{INSTALL} --agent --join one --token right");
    machine.shell(&format!("PATH=/usr/local/bin:$PATH {join}"))?;
    assert!(machine.shell("cat /srv/time")?.starts_with("10000"));
    Ok(())
}

#[test]
fn a_failed_start_shows_the_log_although_the_clock_was_set_back() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    // The clock shows 9000 once and then 5000, which is the time of the only line in the log.
    machine.shell(
        r#"echo 'mkdir /srv/seen 2>/dev/null && echo 9000 || echo 5000' >/usr/local/bin/date
        echo '[ "${4#@}" -gt 5000 ] || echo the server refuses' >/usr/local/bin/journalctl
        chmod +x /usr/local/bin/date /usr/local/bin/journalctl"#,
    )?;
    let join = format!("PATH=/usr/local/bin:$PATH {INSTALL} --agent --join one --token wrong");
    let output = failure(&machine, &join)?;
    assert!(output.contains("the server refuses"), "{output}");
    Ok(())
}

#[test]
fn a_failed_join_is_repeated_and_a_member_is_not_restarted() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    let before = machine.files()?;
    let calls = || machine.shell("cat /srv/calls; : >/srv/calls");
    let join = format!("{INSTALL} --agent --join '[2001:db8::1]:6443'");

    let output = failure(&machine, &format!("KONTIKI_TOKEN=secret {join}"))?;
    assert!(output.contains("the server refuses") && !output.contains("secret"), "{output}");
    let output = machine.shell(&format!("{join} --token right"))?;
    assert!(output.ends_with("kontiki get nodes\n"), "{output}");
    assert_eq!(calls()?, "restart kontiki-agent\n".repeat(2));
    assert_eq!(machine.shell("stat -c %a /etc/kontiki/config.yaml.d/token.yaml")?, "600\n");

    machine.shell(r#"echo '{"origin": "agent"}' >/var/lib/kontiki/cluster.json"#)?;
    for again in [INSTALL, &join] {
        assert!(machine.shell(again)?.ends_with("kontiki upgrade\n"));
    }
    assert!(failure(&machine, &format!("{INSTALL} --join two"))?.contains("in a cluster already"));
    assert!(failure(&machine, UNINSTALL)?.contains("again with --yes"));
    assert_eq!(calls()?, "");

    assert!(failure(&machine, &format!("{UNINSTALL} --yes"))?.contains("still installed"));
    assert_eq!(calls()?, "stop kontiki-agent\nstart kontiki-agent\n");
    machine.shell(&format!("{UNINSTALL} --yes --force; {UNINSTALL}"))?;
    machine.has_only(&before)
}

/// The script that signs the stand-in's checksums, and makes a script that has the key.
const SIGN: &str = r#"
cd /srv
for name in release other; do
    openssl genpkey -algorithm EC -pkeyopt group:P-256 -out $name.key
    openssl pkey -in $name.key -pubout -out $name.pub
done
openssl dgst -sha256 -sign release.key -out SHA256SUMS.sig SHA256SUMS
sed "s|^SIGNER=''|SIGNER=\$(cat /srv/release.pub)|" /mnt/install.sh >signed.sh
mkdir forged unsigned
echo another >k/bin/more
tar -czf forged/k.tar.gz k
cp SHA256SUMS.sig forged
(cd forged; sha256sum k.tar.gz >SHA256SUMS)
cp k.tar.gz SHA256SUMS unsigned
"#;

#[test]
fn a_script_with_a_key_takes_only_what_that_key_has_signed() -> Result<()> {
    let lab = Lab::start(&Options::new(["n1"]))?;
    let machine = machine(&lab)?;
    let output = failure(&machine, &format!("{INSTALL} --public-key /srv/calls"))?;
    assert!(output.contains("needs openssl; install it, or give --sha256"), "{output}");
    let copy = "cp --parents /usr/bin/openssl /usr/lib/*/libssl.so.3 /usr/lib/*/libcrypto.so.3 $0";
    machine.host.run(&["sh", "-ec", copy, &machine.root.to_string_lossy()])?;
    machine.shell(SIGN)?;
    let before = machine.files()?;
    let signed = "sh /srv/signed.sh --no-start --from /srv/k.tar.gz";
    for (arguments, reason) in [
        ("--from /srv/forged/k.tar.gz", "is not signed by the key in this script"),
        ("--from /srv/unsigned/k.tar.gz", "put SHA256SUMS.sig next to it"),
        ("--public-key /srv/other.pub", "is not signed by the key in /srv/other.pub"),
        ("--public-key /srv/release.key", "has no public key"),
        ("--public-key /srv/none", "cannot read /srv/none"),
        ("--public-key /srv/release.pub --sha256 00", "give either"),
    ] {
        let output = failure(&machine, &format!("{signed} {arguments}"))?;
        assert!(output.contains(reason), "{arguments}: {output}");
    }
    machine.has_only(&before)?;
    let keyless = format!("{INSTALL} --no-start");
    for (command, is_verified) in [
        (keyless.as_str(), false),
        (&format!("{keyless} --public-key /srv/release.pub"), true),
        (signed, true),
    ] {
        let output = machine.shell(&format!("{command} 2>&1"))?;
        assert_eq!(!output.contains("no key vouches"), is_verified, "{output}");
    }
    let output = failure(&machine, &format!("{keyless} --from /srv/forged/k.tar.gz"))?;
    assert!(output.contains("not signed by the key in /usr/local/share/kontiki"), "{output}");
    Ok(())
}
