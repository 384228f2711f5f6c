//! Whose share a call takes.

use semel_broker_ops::RequestContext;
use semel_model::ANONYMOUS;
use semel_runtime::budget::Principal;

/// In an open cluster only client ids tell callers apart, and one that waits for its quota must leave room for the others.
pub(crate) fn principal(context: &RequestContext) -> Principal {
    if *context.principal == *ANONYMOUS && !semel_node::identity::node::own().is_closed() {
        return Principal::User(format!("{ANONYMOUS}/{}", context.client_id).into());
    }
    context.into()
}

#[cfg(test)]
pub(crate) mod tests {
    use semel_broker_ops::Origin;

    use super::*;

    pub(crate) fn caller(user: &str, client_id: &str) -> RequestContext {
        RequestContext {
            principal: user.into(),
            client_id: client_id.into(),
            is_node: false,
            origin: Origin::Grpc { user_agent: "".into() },
            ..RequestContext::broker().clone()
        }
    }

    #[test]
    fn a_user_has_one_share_whatever_it_calls_itself() {
        assert_eq!(principal(&caller("ann", "a")), principal(&caller("ann", "b")));
        assert_ne!(principal(&caller(ANONYMOUS, "a")), principal(&caller(ANONYMOUS, "b")));
    }
}
