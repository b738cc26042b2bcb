package codeq.spring;

import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.transaction.NoTransactionException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionInterceptor;

/**
 * Rolls back the transaction of a handler that throws after the worker has interrupted it. An interruption causes a
 * checked exception, after which Spring would commit the partial work. Other methods, and calls of a handler by the
 * application, keep Spring's rules.
 */
final class InterruptionRollback implements SmartInstantiationAwareBeanPostProcessor {
    private static final Advisor ADVISOR = new DefaultPointcutAdvisor(
            new AnnotationMatchingPointcut(null, CodeqHandler.class, true),
            (MethodInterceptor) InterruptionRollback::invoke);

    /** Adds the advice directly inside the transaction, so that it sees the same exception as Spring's rules. */
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof Advised proxy && !proxy.isFrozen() && proxy.indexOf(ADVISOR) < 0) {
            for (var advisor : proxy.getAdvisors()) {
                if (advisor.getAdvice() instanceof TransactionInterceptor
                        && AopUtils.canApply(ADVISOR, AopUtils.getTargetClass(bean))) {
                    proxy.addAdvisor(proxy.indexOf(advisor) + 1, ADVISOR);
                }
            }
        }
        return bean;
    }

    /** A bean in a circular reference gets its proxy here. */
    @Override
    public Object getEarlyBeanReference(Object bean, String name) {
        return postProcessAfterInitialization(bean, name);
    }

    private static Object invoke(MethodInvocation call) throws Throwable {
        try {
            return call.proceed();
        } catch (Exception failure) {
            var method = AopUtils.getMostSpecificMethod(call.getMethod(), AopUtils.getTargetClass(call.getThis()));
            if (HandlerMethod.isInterrupted(method)) {
                rollBack();
            }
            throw failure;
        }
    }

    private static void rollBack() {
        try {
            TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
        } catch (NoTransactionException none) {
            // Only other methods of the bean are transactional.
        }
    }
}
