//! Released items that the product no longer uses.

use semel_broker_ops::Operations;

use crate::MessagingApi;

impl MessagingApi {
    /// Begins to serve. Must be called once, within a runtime.
    pub fn open(&self, operations: Operations) {
        self.open_with(operations, None, &semel_runtime::metrics::Registry::new());
    }
}
