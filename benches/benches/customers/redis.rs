//! Runs Redis with a Lua script that enforces the catalog's limits, and speaks its protocol.

use crate::Failure;
use crate::catalog::{Catalog, Limits};
use crate::load::{ALLOWED, Client, connect};
use crate::options::Options;
use crate::process::{Process, Scratch};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use tollgate_benches::workload::Credential;
use tollgate_ports::Ports;

const STORE_KEY: &str = "redis.call('HSET', 'key:' .. redis.sha1hex(ARGV[1]), 'customer', ARGV[2], \
    'quota', ARGV[3], 'window', ARGV[4], 'rate', ARGV[5]) return 'stored'";

/// A Redis server that knows every key of the catalog.
pub(crate) struct Redis {
    pub(crate) process: Process,
    pub(crate) dir: Scratch,
    pub(crate) address: SocketAddr,
    pub(crate) script_hash: String,
    _ports: Ports,
}

impl Redis {
    pub(crate) fn start(options: &Options, catalog: &Catalog) -> Result<Self, Failure> {
        let ports = Ports::claim(1)?;
        let address = ports.addresses()[0];
        let dir = Scratch::create(options, &format!("redis-{}", address.port()))?;
        let (host, port) = (address.ip().to_string(), address.port().to_string());
        let append_only = if options.redis_aof { "yes" } else { "no" };
        let settings = [
            ["--bind", &host],
            ["--port", &port],
            ["--save", ""],
            ["--appendonly", append_only],
            ["--appendfsync", "everysec"],
        ];
        let process = Process::start("redis", &dir.path, "redis-server", settings.as_flattened())?;
        process.wait_until(|| TcpStream::connect(address).is_ok())?;

        let mut stream = connect(address)?;
        let Limits { quota, rate_per_s } = catalog.limits;
        let [units, window, rate] =
            [quota.units, quota.window_s, rate_per_s].map(|n| n.to_string());
        for (number, key) in catalog.keys.iter().enumerate() {
            let customer = Credential::customer(number);
            let command = [
                "EVAL", STORE_KEY, "0", &key.text, &customer, &units, &window, &rate,
            ];
            call(&mut stream, &command)?;
        }
        let script_hash = call(
            &mut stream,
            &["SCRIPT", "LOAD", include_str!("limiter.lua")],
        )?;
        Ok(Self {
            process,
            dir,
            address,
            script_hash,
            _ports: ports,
        })
    }

    pub(crate) fn connect(&self) -> Result<Connection, Failure> {
        Ok(Connection {
            stream: connect(self.address)?,
            script_hash: self.script_hash.clone(),
        })
    }
}

/// A connection that checks keys with the script.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    script_hash: String,
}

impl Client for Connection {
    fn check(&mut self, key: &str) -> Result<String, Failure> {
        let answer = call(&mut self.stream, &["EVALSHA", &self.script_hash, "0", key])?;
        Ok(if answer.starts_with(ALLOWED) {
            ALLOWED.to_owned()
        } else {
            answer
        })
    }
}

/// Sends a command whose answer is one string.
fn call(stream: &mut BufReader<TcpStream>, words: &[&str]) -> Result<String, Failure> {
    let mut request = Vec::new();
    write!(request, "*{}\r\n", words.len())?;
    for word in words {
        write!(request, "${}\r\n{word}\r\n", word.len())?;
    }
    stream.get_mut().write_all(&request)?;
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let Some(length) = line.trim_end().strip_prefix('$') else {
        return Err(format!("Redis answered {line:?} instead of a string").into());
    };
    let length: usize = length.parse()?;
    let mut answer = vec![0; length + "\r\n".len()];
    stream.read_exact(&mut answer)?;
    answer.truncate(length);
    Ok(String::from_utf8(answer)?)
}
