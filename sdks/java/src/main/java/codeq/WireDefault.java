package codeq;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/** Marks the constant of an enum that stands for all names that the enum does not have. */
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.FIELD)
@interface WireDefault {}
