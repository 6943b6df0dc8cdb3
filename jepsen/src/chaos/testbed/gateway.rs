//! Runs nginx in front of an edge.

use super::write;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use tollgate::harness::process::{Process, clean_command};
use tollgate::output::Failure;
use tollgate_ports::Ports;

/// The recipe for nginx that users are given.
const NGINX_RECIPE: &str = include_str!("../../../../cluster/gateways/nginx.conf");

/// A running nginx, which is killed when it is dropped.
pub(super) struct Gateway {
    pub(super) process: Process,
    /// The gateway's port, and that of the API behind it.
    pub(super) ports: Ports,
}

impl Gateway {
    pub(super) fn start(
        dir: &Path,
        (number, edge): (u64, SocketAddr),
        checks_twice: bool,
    ) -> Result<Self, Failure> {
        let (name, ports) = (
            format!("nginx-{number}"),
            Ports::claim(2).map_err(Failure::failed)?,
        );
        let [config, log] =
            ["conf", "log"].map(|extension| dir.join(format!("{name}.{extension}")));
        let [listen, api] = [0, 1].map(|position| ports.addresses()[position]);
        write(&config, &nginx(listen, edge, api, checks_twice)?)?;
        // Debian installs nginx in a directory that is not on the path of ordinary users.
        let debian = Some("/usr/sbin/nginx").filter(|path| Path::new(path).exists());
        let mut command = clean_command(debian.unwrap_or("nginx"), dir);
        // A single process leaves no workers behind when it is killed.
        let settings =
            format!("daemon off; master_process off; pid {name}.pid; error_log stderr crit;");
        command.arg("-p").arg(dir).arg("-c").arg(config);
        command.args(["-e", "stderr", "-g", &settings]);
        let process = Process::start(&name, &mut command, &log, None);
        let process =
            process.map_err(|e| Failure::usage(format!("a campaign needs nginx: {e}")))?;
        Ok(Self { process, ports })
    }
}

/// The nginx recipe with other addresses, and with a second server that plays the API. With
/// `checks_twice`, the gateway is misconfigured to check each admitted request again.
fn nginx(
    listen: SocketAddr,
    edge: SocketAddr,
    api: SocketAddr,
    checks_twice: bool,
) -> Result<String, Failure> {
    let mut additions = format!("access_log off;\n    server {{ listen {api}; return 200; }}");
    for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
        let _ = write!(additions, "\n    {kind}_temp_path nginx-temp;");
    }
    let check = "auth_request /_tollgate;";
    let mirror = if checks_twice {
        " mirror /_tollgate;"
    } else {
        ""
    };
    let mut text = NGINX_RECIPE.to_owned();
    for (old, new) in [
        ("listen 127.0.0.1:8000 ", format!("listen {listen} ")),
        ("server 127.0.0.1:8081;", format!("server {edge};")),
        (
            "server 127.0.0.1:8081 backup",
            format!("server {edge} backup"),
        ),
        ("server 127.0.0.1:3000;", format!("server {api};")),
        ("access_log off;", additions),
        (check, format!("{check}{mirror}")),
    ] {
        if text.matches(old).count() != 1 {
            return Err(Failure::failed(format!(
                "expected `{old}` once in the nginx recipe"
            )));
        }
        text = text.replace(old, &new);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_address_of_the_nginx_recipe_is_replaced() {
        let address = "127.0.0.2:1".parse().unwrap();
        let text = super::nginx(address, address, address, false).unwrap();
        assert!(!text.contains("127.0.0.1"), "{text}");
    }
}
