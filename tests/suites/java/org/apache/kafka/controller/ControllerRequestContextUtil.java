package org.apache.kafka.controller;

/** In the place of Kafka's class of this name: the stand-in for a controller looks at no context. */
public final class ControllerRequestContextUtil {
    public static final ControllerRequestContext ANONYMOUS_CONTEXT = null;

    private ControllerRequestContextUtil() { }
}
