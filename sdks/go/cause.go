package codeq

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	errorTypeBytes  = 256
	errorStackBytes = 32 << 10
	// causesMax is the number of wrapped errors that the worker examines. It also ends a cycle.
	causesMax = 32
	// plainError is the type of errors.New, and of fmt.Errorf without %w.
	plainError = "*errors.errorString"
)

// wrappers are the types that only add a text or an instruction to another error.
var wrappers = []string{"*fmt.wrapError", "*fmt.wrapErrors", "*errors.joinError", fmt.Sprintf("%T", new(failure))}

// A cause is the type and the stack of the error that ended an attempt, in the format of the API.
type cause struct {
	Type  string `json:"errorType,omitempty"`
	Stack string `json:"errorStack,omitempty"`
}

// causeOf describes the error of a handler. It calls methods of the error, which can panic.
func causeOf(err error) cause {
	if crash, ok := errors.AsType[*PanicError](err); ok {
		return crash.cause()
	}
	var name, stack string
	for link, count := err, 0; link != nil && count < causesMax; link, count = firstWrapped(link), count+1 {
		if own := fmt.Sprintf("%T", link); name == "" && !slices.Contains(wrappers, own) {
			name = own
		}
		// By convention, an error that has recorded its stack prints it with %+v.
		if _, isFormatter := link.(fmt.Formatter); isFormatter && stack == "" {
			if detailed := fmt.Sprintf("%+v", link); detailed != link.Error() {
				stack = detailed
			}
		}
	}
	if name == plainError && errors.As(err, new(*failure)) {
		// The handler has chosen the outcome, and gives only a text.
		return cause{}
	}
	return newCause(name, stack)
}

func (e *PanicError) cause() cause {
	if e.Value == nil {
		return newCause("runtime.Goexit", e.Stack)
	}
	return newCause(fmt.Sprintf("%T", e.Value), fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack))
}

func firstWrapped(err error) error {
	if several, isJoined := err.(interface{ Unwrap() []error }); isJoined && len(several.Unwrap()) > 0 {
		return several.Unwrap()[0]
	}
	return errors.Unwrap(err)
}

// newCause shortens a type at its end and a stack in its middle.
func newCause(name, stack string) cause {
	if stack = strings.ToValidUTF8(stack, "\uFFFD"); len(stack) > errorStackBytes {
		// The rest is room for the line in the middle.
		const kept = errorStackBytes/2 - 32
		head, tail := strings.ToValidUTF8(stack[:kept], ""), strings.ToValidUTF8(stack[len(stack)-kept:], "")
		stack = fmt.Sprintf("%s\n... %d bytes are missing ...\n%s", head, len(stack)-len(head)-len(tail), tail)
	}
	return cause{strings.ToValidUTF8(name[:min(len(name), errorTypeBytes)], ""), stack}
}
