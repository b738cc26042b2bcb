package codeq

import (
	"context"
	"os"
	"strings"
	"sync"
	"time"
)

// tokenFileAge is the time for which the client uses the content of a token file before it reads the file again.
const tokenFileAge = 10 * time.Second

// credentials provides the token for each request.
type credentials struct {
	// fixed is the token if source is nil.
	fixed  string
	source func(ctx context.Context) (string, error)
	// seesContext says that source is a function of the program.
	seesContext bool
	// forget drops a cached token that the server has refused. It can be nil.
	forget func()
}

// Token sets the token that authenticates the client. Default: the environment variable CODEQ_TOKEN, or else the file
// that CODEQ_TOKEN_FILE names.
func Token(token string) ClientOption {
	return func(c *Client) { c.credentials = credentials{fixed: token} }
}

// TokenSource sets a function that returns the current token. The client calls it before each request, also from
// several goroutines, so it should cache its token. A worker keeps running while the server refuses an expired one.
//
// The token may depend on the values of ctx, so only calls of [Client.Create] with the same context share a request.
func TokenSource(source func(ctx context.Context) (string, error)) ClientOption {
	return func(c *Client) { c.credentials = credentials{source: source, seesContext: true} }
}

// TokenFile sets a file that contains the token. The client reads it again every 10 s, and when the server refuses the
// token. While the file is empty, the previous token applies. A worker keeps running while the server refuses an expired one.
func TokenFile(path string) ClientOption {
	return func(c *Client) {
		file := &tokenFile{path: path}
		c.credentials = credentials{source: file.token, forget: file.forget}
	}
}

func (c *credentials) token(ctx context.Context) (string, *Error) {
	token := c.fixed
	if c.source != nil {
		var err error
		if token, err = c.source(ctx); err != nil {
			return "", &Error{Code: Unavailable, Message: "cannot get a token: " + err.Error(), Definite: true, isLocal: true, cause: err}
		}
	}
	token = strings.TrimSpace(token)
	if strings.ContainsFunc(token, func(letter rune) bool { return letter <= ' ' || letter > '~' }) {
		fault := invalid("the token contains a space, a control character or a letter outside ASCII")
		fault.isLocal = c.source != nil
		return "", fault
	}
	return token, nil
}

// refused records that the server has refused the token. It returns whether a later request may have another one.
func (c *credentials) refused() bool {
	if c.forget != nil {
		c.forget()
	}
	return c.source != nil
}

type tokenFile struct {
	path  string
	mutex sync.Mutex
	text  string
	read  time.Time
}

func (f *tokenFile) token(context.Context) (string, error) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if time.Since(f.read) > tokenFileAge {
		text, err := os.ReadFile(f.path)
		if err != nil {
			return "", err
		}
		// A program that rewrites the file leaves it empty for a moment.
		if token := strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")); token != "" {
			f.text, f.read = token, time.Now()
		}
	}
	return f.text, nil
}

func (f *tokenFile) forget() {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	f.read = time.Time{}
}
