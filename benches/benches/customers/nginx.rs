//! Runs two nginx processes with Lua in front of one Redis, in the place of two edges and their cluster.

use crate::Failure;
use crate::process::Process;
use crate::redis::Redis;
use std::fs;
use std::net::TcpStream;
use tollgate_ports::Ports;

pub(crate) struct Nginx {
    pub(crate) processes: Vec<Process>,
    pub(crate) redis: Redis,
    pub(crate) ports: Ports,
}

impl Nginx {
    pub(crate) fn start(redis: Redis) -> Result<Self, Failure> {
        let (dir, ports, mut processes) = (&redis.dir.path, Ports::claim(2)?, Vec::new());
        fs::write(dir.join("check.lua"), include_str!("check.lua"))?;
        let (port, script_hash) = (redis.address.port(), &redis.script_hash);
        for address in ports.addresses() {
            let name = format!("nginx-{}", address.port());
            let config = format!(
                "load_module /usr/lib/nginx/modules/ndk_http_module.so;
                load_module /usr/lib/nginx/modules/ngx_http_lua_module.so;
                daemon off; master_process off; pid {name}.pid;
                events {{ worker_connections 4096; }}
                http {{
                    access_log off; keepalive_requests 1000000000;
                    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
                    uwsgi_temp_path .; scgi_temp_path .;
                    init_by_lua_block {{ check = dofile('check.lua') }}
                    server {{
                        listen {address};
                        location / {{ content_by_lua_block {{ check({port}, '{script_hash}') }} }}
                    }}
                }}"
            );
            fs::write(dir.join(&name), config)?;
            let arguments = ["-p", ".", "-e", "stderr", "-c", &name];
            let process = Process::start(&name, dir, "/usr/sbin/nginx", &arguments)?;
            process.wait_until(|| TcpStream::connect(address).is_ok())?;
            processes.push(process);
        }
        Ok(Self {
            processes,
            redis,
            ports,
        })
    }
}
