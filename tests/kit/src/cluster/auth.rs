//! Enables authentication, with root and one ordinary user for loads.

use prost::Message;
use quorate_types::proto::authpb::{Permission, permission};
use quorate_types::proto::etcdserverpb as pb;

use super::{Cluster, LIMIT};
use crate::background;
use crate::check::Keys;
use crate::client::User;
use crate::load;
use crate::wait::until;

pub const ROOT: User = User {
    name: "root",
    password: "root-password",
};

impl Cluster {
    /// Enables authentication. From now on the kit's own requests and clients act as [`ROOT`], and loads log in as a
    /// user who may use only their keys. The cluster should be started with [`super::Options::with_logins`].
    pub fn enable_auth(&mut self) {
        for User { name, password } in [ROOT, load::USER] {
            let user = pb::AuthUserAddRequest {
                name: name.into(),
                password: password.into(),
                ..Default::default()
            };
            self.manage("/etcdserverpb.Auth/UserAdd", user);
            let role = pb::AuthRoleAddRequest { name: name.into() };
            self.manage("/etcdserverpb.Auth/RoleAdd", role);
            let grant = pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: name.into(),
            };
            self.manage("/etcdserverpb.Auth/UserGrantRole", grant);
        }
        let keys = Keys::prefix(load::PREFIX);
        let grant = pb::AuthRoleGrantPermissionRequest {
            name: load::USER.name.into(),
            perm: Some(Permission {
                perm_type: permission::Type::Readwrite.into(),
                key: keys.first,
                range_end: keys.end.unwrap_or_default(),
            }),
        };
        self.manage("/etcdserverpb.Auth/RoleGrantPermission", grant);
        self.manage("/etcdserverpb.Auth/AuthEnable", pb::AuthEnableRequest {});
        self.log_in();
    }

    /// Gives the kit a new token of [`ROOT`], and new connections with the present certificates.
    pub fn log_in(&mut self) {
        let client = self.client().with_token(None);
        let token = until("a login as root", LIMIT, || {
            let client = client.clone();
            background::wait_for(async move { client.log_in(ROOT).await }).ok()
        });
        self.act_with(&token);
        self.root_token = Some(token);
    }

    /// Root's token, after [`Self::enable_auth`].
    pub fn root_token(&self) -> Option<&str> {
        self.root_token.as_deref()
    }

    /// Sends a request whose response has only a header.
    fn manage(&mut self, path: &'static str, request: impl Message + 'static) {
        let response = self.call::<pb::AuthEnableResponse>(path, request);
        response.unwrap_or_else(|status| panic!("{path}: {status}"));
    }
}
