//! The service Auth. Its users and roles are those of the v2 API, in which the role `root` always
//! exists, and the user `root` always has it. So a call that adds this role or grants it a right
//! succeeds, as scripts for etcd expect, and a call that would take something from it fails. The edition
//! for etcd 3 also follows etcd in listing the role only after it was added.

use crate::auth::{Auth, AuthError, GUEST, Grant, KeyRange, Permissions, ROOT, Role, check_password};
use crate::frontend::shared::access::passwords::Login;
use crate::frontend::shared::access::{self, Permit, Refusal};
use crate::frontend::shared::gate;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::member::Consistency;
use crate::proto::v3::authpb::Permission;
use crate::proto::v3::authpb::permission::Type;
use crate::proto::v3::etcdserverpb as pb;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use std::sync::Arc;
use tonic::Status;

/// The highest cost of a bcrypt hash from a client. One thread verifies all passwords, and each step
/// doubles the time.
const BCRYPT_COST_MAX: u32 = 14;

/// A status, for the functions that both APIs share.
struct Failure(Status);

impl From<AuthError> for Failure {
    fn from(error: AuthError) -> Self {
        Self(refusal(error))
    }
}

impl From<access::Refusal> for Failure {
    fn from(refusal: access::Refusal) -> Self {
        Self(refusal.into())
    }
}

fn refusal(error: AuthError) -> Status {
    match error {
        AuthError::NoRootUser => error::precondition("root user does not exist"),
        AuthError::NoUser(_) | AuthError::NoUserToDelete(_) => error::precondition("user name not found"),
        AuthError::UserExists(_) => error::precondition("user name already exists"),
        AuthError::NoRole(_) | AuthError::NoRoleToDelete(_) => error::precondition("role name not found"),
        AuthError::RoleExists(_) => error::precondition("role name already exists"),
        AuthError::RoleNotGranted { .. } => error::precondition("role is not granted to the user"),
        AuthError::RootUserNeeded | AuthError::RootRole => invalid_management(),
        other => error::invalid(&other.to_string()),
    }
}

fn invalid_management() -> Status {
    error::invalid("invalid auth management")
}

/// Changes the users and roles, if the client is root.
async fn change(call: &Call, change: &(dyn Fn(&mut Auth) -> Result<()> + Sync)) -> Result<()> {
    let change = |auth: &mut Auth| change(auth).map_err(Failure);
    access::change_users(&call.app, &call.caller, change).await.map_err(|Failure(status)| status)
}

async fn newest(call: &Call) -> Result<Arc<Auth>> {
    Ok(Arc::clone(&call.app.member.read(Consistency::Linearizable).await?.summary.auth))
}

/// Returns the newest users and roles, if the client is root or asks about its own rights.
async fn read_own(call: &Call, is_own: &(dyn Fn(&Permit) -> bool + Sync)) -> Result<Arc<Auth>> {
    let is_allowed = |permit: &Permit| permit.is_root() || (permit.is_user() && is_own(permit));
    Ok(call.caller.check(&call.app, newest(call).await?, is_allowed).await?.auth)
}

fn change_role<T>(auth: &mut Auth, name: &str, change: impl FnOnce(&mut Role) -> T) -> Result<T> {
    auth.roles.update(name, change).ok_or_else(|| refusal(AuthError::NoRole(name.to_owned())))
}

/// Returns the hash to store. `hashed` is empty, or a bcrypt hash in base64.
async fn password_hash(call: &Call, password: String, hashed: &str) -> Result<String> {
    // Others must not occupy the thread that verifies passwords.
    gate::root(&call.app, &call.caller).await?;
    if hashed.is_empty() {
        return access::hash_password(&call.app, password).await.map_err(|Failure(status)| status);
    }
    let hash = BASE64_STANDARD.decode(hashed).ok().and_then(|hash| String::from_utf8(hash).ok());
    hash.filter(|hash| hash.parse::<bcrypt::HashParts>().is_ok_and(|hash| hash.get_cost() <= BCRYPT_COST_MAX))
        .ok_or_else(|| {
            error::invalid(&format!("hashedPassword is no bcrypt hash with a cost up to {BCRYPT_COST_MAX}"))
        })
}

pub(crate) async fn enable(call: Call, _: pb::AuthEnableRequest) -> Result<pb::AuthEnableResponse> {
    // Unlike v2, this creates no role `guest`. Without it, guests have no rights.
    change(&call, &|auth| {
        auth.users.get(ROOT).ok_or_else(|| refusal(AuthError::NoRootUser))?;
        auth.enabled = true;
        Ok(())
    })
    .await?;
    tracing::warn!(
        "authentication was enabled. Without TLS, everybody who can listen to the network can read passwords and tokens"
    );
    Ok(pb::AuthEnableResponse { header: call.current_header() })
}

pub(crate) async fn disable(call: Call, _: pb::AuthDisableRequest) -> Result<pb::AuthDisableResponse> {
    change(&call, &|auth| {
        auth.enabled = false;
        Ok(())
    })
    .await?;
    tracing::warn!("authentication was disabled: everybody can read and change all keys");
    Ok(pb::AuthDisableResponse { header: call.current_header() })
}

pub(crate) async fn status(call: Call, _: pb::AuthStatusRequest) -> Result<pb::AuthStatusResponse> {
    let auth = newest(&call).await?;
    Ok(pb::AuthStatusResponse {
        header: call.current_header(),
        enabled: auth.enabled,
        auth_revision: auth.etcd_revision(),
    })
}

pub(crate) async fn authenticate(
    call: Call,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse> {
    let app = &call.app;
    loop {
        let auth = newest(&call).await?;
        if !auth.enabled {
            return Err(error::precondition("authentication is not enabled"));
        }
        let login = Login::new(&auth, &request.name, &request.password);
        let is_correct = check_password(login.password).is_ok()
            && app.passwords.verify(login, call.caller.address()).await.ok_or(Refusal::TooManyLogins)?;
        if !is_correct {
            return Err(error::invalid("authentication failed, invalid user ID or password"));
        }
        call.observed.name_user(login.user.into());
        if let Some(refusal) = crate::frontend::shared::gate::refuse_login(app, login.user) {
            return Err(tonic::Status::resource_exhausted(refusal.await.to_string()));
        }
        if let Some(token) = app.logins.issue(&app.member, login.user, auth.revision).await? {
            return Ok(pb::AuthenticateResponse { header: call.current_header(), token });
        }
    }
}

pub(crate) async fn user_add(call: Call, request: pb::AuthUserAddRequest) -> Result<pb::AuthUserAddResponse> {
    if request.name.is_empty() {
        return Err(error::invalid("user name is empty"));
    }
    let hash = match request.options {
        Some(options) if options.no_password => String::new(),
        _ => password_hash(&call, request.password, &request.hashed_password).await?,
    };
    change(&call, &|auth| {
        auth.create_user(&request.name, Some(hash.clone()), None).map(drop).map_err(refusal)
    })
    .await?;
    Ok(pb::AuthUserAddResponse { header: call.current_header() })
}

pub(crate) async fn user_get(call: Call, request: pb::AuthUserGetRequest) -> Result<pb::AuthUserGetResponse> {
    let auth = read_own(&call, &|permit| permit.user.as_deref() == Some(&request.name)).await?;
    let mut roles = auth.user(&request.name).map_err(refusal)?.roles.unwrap_or_default();
    roles.sort_unstable();
    Ok(pb::AuthUserGetResponse { header: call.current_header(), roles })
}

pub(crate) async fn user_list(call: Call, _: pb::AuthUserListRequest) -> Result<pb::AuthUserListResponse> {
    let users = gate::root(&call.app, &call.caller).await?.auth.users.keys().cloned().collect();
    Ok(pb::AuthUserListResponse { header: call.current_header(), users })
}

pub(crate) async fn user_delete(
    call: Call,
    request: pb::AuthUserDeleteRequest,
) -> Result<pb::AuthUserDeleteResponse> {
    change(&call, &|auth| auth.delete_user(&request.name).map_err(refusal)).await?;
    Ok(pb::AuthUserDeleteResponse { header: call.current_header() })
}

pub(crate) async fn user_change_password(
    call: Call,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse> {
    let hash = password_hash(&call, request.password, &request.hashed_password).await?;
    change(&call, &|auth| {
        auth.check_has_password(&request.name).map_err(refusal)?;
        auth.users.update(&request.name, |user| user.password.clone_from(&hash));
        Ok(())
    })
    .await?;
    Ok(pb::AuthUserChangePasswordResponse { header: call.current_header() })
}

pub(crate) async fn user_grant_role(
    call: Call,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<pb::AuthUserGrantRoleResponse> {
    change(&call, &|auth| {
        let roles = auth.user(&request.user).map_err(refusal)?.roles.unwrap_or_default();
        auth.role(&request.role).map_err(refusal)?;
        if !roles.contains(&request.role) {
            auth.update_user(&request.user, None, std::slice::from_ref(&request.role), &[])
                .map_err(refusal)?;
        }
        Ok(())
    })
    .await?;
    Ok(pb::AuthUserGrantRoleResponse { header: call.current_header() })
}

pub(crate) async fn user_revoke_role(
    call: Call,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<pb::AuthUserRevokeRoleResponse> {
    change(&call, &|auth| {
        if request.name == ROOT && request.role == ROOT {
            return Err(invalid_management());
        }
        auth.update_user(&request.name, None, &[], std::slice::from_ref(&request.role)).map_err(refusal)?;
        Ok(())
    })
    .await?;
    Ok(pb::AuthUserRevokeRoleResponse { header: call.current_header() })
}

/// Whether the role `root` seems not to exist until it is added.
fn root_must_be_added(call: &Call) -> bool {
    call.app.config.apis.is_etcd3
}

pub(crate) async fn role_add(call: Call, request: pb::AuthRoleAddRequest) -> Result<pb::AuthRoleAddResponse> {
    change(&call, &|auth| match request.name.as_str() {
        "" => Err(error::invalid("role name is empty")),
        ROOT if auth.has_added_root && root_must_be_added(&call) => {
            Err(refusal(AuthError::RoleExists(ROOT.into())))
        }
        ROOT => {
            auth.has_added_root = true;
            Ok(())
        }
        name => auth.create_role(name, Permissions::default()).map_err(refusal),
    })
    .await?;
    Ok(pb::AuthRoleAddResponse { header: call.current_header() })
}

pub(crate) async fn role_get(call: Call, request: pb::AuthRoleGetRequest) -> Result<pb::AuthRoleGetResponse> {
    let auth = read_own(&call, &|permit| {
        permit.auth.role_names(permit.user.as_deref()).any(|own| own == request.role)
    })
    .await?;
    let perm = match auth.roles.get(&request.role) {
        _ if request.role == ROOT => vec![Permission {
            perm_type: Type::Readwrite.into(),
            key: Bytes::new(),
            range_end: Bytes::from_static(b"\0"),
        }],
        Some(role) => role.grants().into_iter().map(permission).collect(),
        None => return Err(refusal(AuthError::NoRole(request.role))),
    };
    Ok(pb::AuthRoleGetResponse { header: call.current_header(), perm })
}

fn permission(Grant { keys, read, write }: Grant) -> Permission {
    let kind = match (read, write) {
        (true, true) => Type::Readwrite,
        (true, false) => Type::Read,
        (false, _) => Type::Write,
    };
    Permission {
        perm_type: kind.into(),
        range_end: Bytes::copy_from_slice(keys.range_end()),
        key: keys.start.into(),
    }
}

pub(crate) async fn role_list(call: Call, _: pb::AuthRoleListRequest) -> Result<pb::AuthRoleListResponse> {
    let auth = gate::root(&call.app, &call.caller).await?.auth;
    let root = (auth.has_added_root || !root_must_be_added(&call)).then(|| ROOT.to_owned());
    let mut roles: Vec<String> = auth.roles.keys().cloned().chain(root).collect();
    roles.sort_unstable();
    Ok(pb::AuthRoleListResponse { header: call.current_header(), roles })
}

pub(crate) async fn role_delete(
    call: Call,
    request: pb::AuthRoleDeleteRequest,
) -> Result<pb::AuthRoleDeleteResponse> {
    change(&call, &|auth| {
        auth.delete_role(&request.role).map_err(refusal)?;
        auth.revoke_from_all(&request.role);
        Ok(())
    })
    .await?;
    Ok(pb::AuthRoleDeleteResponse { header: call.current_header() })
}

pub(crate) async fn role_grant_permission(
    call: Call,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse> {
    let given = request.perm.ok_or_else(|| error::invalid("permission not given"))?;
    let kind = Type::try_from(given.perm_type).map_err(|_| invalid_management())?;
    let grant = Grant {
        keys: KeyRange::new(&given.key, &given.range_end),
        read: kind != Type::Write,
        write: kind != Type::Read,
    };
    if given.key.is_empty() || grant.keys.is_empty() {
        return Err(invalid_management());
    }
    change(&call, &|auth| match request.name.as_str() {
        ROOT => Ok(()),
        // In etcd's v3 API, this is an ordinary name.
        GUEST => Err(error::precondition(
            "clients without a login have the role guest: use another name, or `quorate v2 role grant guest` to make keys public",
        )),
        name => change_role(auth, name, |role| role.grant(grant.clone())),
    })
    .await?;
    Ok(pb::AuthRoleGrantPermissionResponse { header: call.current_header() })
}

pub(crate) async fn role_revoke_permission(
    call: Call,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<pb::AuthRoleRevokePermissionResponse> {
    let keys = KeyRange::new(&request.key, &request.range_end);
    change(&call, &|auth| {
        if request.role == ROOT {
            return Err(invalid_management());
        }
        let had_it = change_role(auth, &request.role, |role| role.revoke(&keys))?;
        if had_it { Ok(()) } else { Err(error::precondition("permission is not granted to the role")) }
    })
    .await?;
    Ok(pb::AuthRoleRevokePermissionResponse { header: call.current_header() })
}
