//! A firewall rule on a Node.

use crate::kubectl::attempt;

/// Blocks a port of the pods until it is dropped.
pub struct Firewall {
    node: String,
    port: u16,
}

impl Firewall {
    pub fn block(node: String, port: u16) -> Self {
        let firewall = Self { node, port };
        firewall.change("--insert").unwrap();
        firewall
    }

    fn change(&self, action: &str) -> Result<String, String> {
        let Self { node, port } = self;
        let command = format!("netns exec {node} iptables {action} FORWARD -p tcp --dport {port} -j DROP");
        attempt("ip", &command.split(' ').collect::<Vec<_>>(), "")
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        if let Err(error) = self.change("--delete") {
            assert!(std::thread::panicking(), "{error}");
        }
    }
}
