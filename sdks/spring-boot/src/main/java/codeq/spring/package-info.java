/**
 * The Spring Boot starter: a {@link codeq.Codeq} bean from {@link codeq.spring.CodeqProperties}, a worker for methods with
 * {@link codeq.spring.CodeqHandler}, and schedules from {@link codeq.spring.CodeqSchedule}.
 */
package codeq.spring;
