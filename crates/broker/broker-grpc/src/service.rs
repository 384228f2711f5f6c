//! Implements a gRPC service's trait, at less cost to the compiler than `#[tonic::async_trait]`.

/// Takes the `impl` of a service, with its associated types first.
///
/// The trait's methods have lifetime bounds, under which rustc proves for each one anew that all of the broker is `Send`. So each
/// future is boxed in an inherent method of the same name, which has none.
#[macro_export]
macro_rules! service {
    (impl $service:ident for $api:ty {
        $(type $stream:ident = $of:ty;)*
        $($(#[$attribute:meta])* async fn $name:ident(&$this:ident, $request:tt: $input:ty $(,)?) -> $output:ty $body:block)*
    }) => {
        impl $api {
            $($(#[$attribute])* fn $name(&$this, $request: $input) -> futures::future::BoxFuture<'_, $output> {
                Box::pin(async move {
                    let response: $output = $body;
                    response
                })
            })*
        }

        impl $service for $api {
            $(type $stream = $of;)*
            $(fn $name<'a: 'b, 'b>(&'a self, request: $input) -> futures::future::BoxFuture<'b, $output> where Self: 'b {
                Self::$name(self, request)
            })*
        }
    };
}

pub(crate) use service;
