//! The ACL operations that the registry's kinds of access need.

use semel_metadata::{
    ClusterImage,
    acl::{CLUSTER, Operation},
};
use semel_node::access::{Authorizer, Rights};
use semel_schema::subjects::{Access, Denial, Resource};

use crate::logins::{Caller, Login};

pub(crate) struct CallerRights {
    acls: Rights,
    is_read_only: bool,
    /// `semel.acl.mode=log`: the core never sees a denial, so it is logged when the core asks.
    logs_checks: bool,
}

impl CallerRights {
    /// `is_listing`: the request filters by rights, and so is not denied what it leaves out.
    pub(crate) fn new(
        authorizer: &Authorizer,
        image: &ClusterImage,
        caller: &Caller,
        is_listing: bool,
    ) -> Self {
        let acls = match &caller.login {
            Login::Node | Login::SchemaReader => Rights::unlimited(),
            Login::User(user) => authorizer.rights(image, user, Some(caller.address)),
        };
        let only_logs = authorizer.access_control(image).is_some_and(|access| !access.is_enforced);
        Self {
            acls,
            is_read_only: caller.login == Login::SchemaReader,
            logs_checks: only_logs && !is_listing,
        }
    }

    /// Counts a denial, and writes it to the audit log.
    pub(crate) fn report(&self, denial: &Denial) {
        let (operation, resource) =
            needed(denial.access, denial.topic.as_deref().map_or(Resource::Cluster, Resource::Topic));
        let _ = self.acls.require(operation, resource);
    }
}

impl semel_schema::subjects::Rights for CallerRights {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        let (operation, resource) = needed(access, resource);
        if self.is_read_only {
            return operation == Operation::Describe;
        }
        if self.logs_checks {
            return self.acls.require(operation, resource).is_ok();
        }
        self.acls.permits(operation, resource)
            || matches!(access, Access::ReadConfig) && self.acls.permits(Operation::DescribeConfigs, resource)
    }
}

fn needed(access: Access, resource: Resource<'_>) -> (Operation, semel_metadata::acl::Resource<'_>) {
    let operation = match (access, resource) {
        (Access::Read | Access::ReadConfig, _) => Operation::Describe,
        (Access::WriteConfig, _) => Operation::AlterConfigs,
        (Access::Write | Access::Delete, Resource::Cluster) => Operation::Alter,
        (Access::Write, Resource::Topic(_)) => Operation::Write,
        (Access::Delete, Resource::Topic(_)) => Operation::Delete,
    };
    match resource {
        Resource::Topic(name) => (operation, semel_metadata::acl::Resource::topic(name)),
        Resource::Cluster => (operation, CLUSTER),
    }
}
