package outside;

import java.lang.reflect.Method;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;

/** Tests of the streams protocol fail on Semel at once, and not each after minutes of waiting. */
public class StreamsProtocol implements InvocationInterceptor {
    @Override
    public void interceptTestTemplateMethod(Invocation<Void> test, ReflectiveInvocationContext<Method> call, ExtensionContext context)
            throws Throwable {
        if ("semel".equals(System.getProperty("outside.peer")) && call.getArguments().contains("streams")) {
            throw new AssertionError("not run: it needs the streams protocol (KIP-1071)");
        }
        test.proceed();
    }
}
