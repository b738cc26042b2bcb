package codeq

import (
	"context"
	"net/url"
	"slices"
	"sync"
)

// An Artifact is a file of a result. [Client.Wait] sets [Task.Artifacts].
type Artifact struct {
	Name        string `json:"name"`
	ContentType string `json:"contentType"`
	// Size is the size in bytes, if the server stores the content.
	Size int64  `json:"size"`
	URL  string `json:"url"`
}

// A NewArtifact is a file for the result of a task: its content, or the URL at which the program has stored it.
type NewArtifact struct {
	Name        string `json:"name"`
	ContentType string `json:"contentType,omitempty"`
	Content     []byte `json:"contentBase64"`
	URL         string `json:"url,omitempty"`
}

// artifacts collects the files of one attempt.
type artifacts struct {
	mutex sync.Mutex
	files []NewArtifact
}

func (a *artifacts) all() []NewArtifact {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return slices.Clone(a.files)
}

// Attach adds a file to the result of the handler to which ctx belongs. The worker sends it if the task completes.
func Attach(ctx context.Context, artifact NewArtifact) error {
	current, err := runningOf(ctx, "Attach")
	if err != nil {
		return err
	}
	current.artifacts.mutex.Lock()
	defer current.artifacts.mutex.Unlock()
	current.artifacts.files = append(current.artifacts.files, artifact)
	return nil
}

// Artifact downloads a file of the result of a task. If the server keeps files in a directory, the endpoints of the
// client must include the node that has the file.
func (c *Client) Artifact(ctx context.Context, id, name string) ([]byte, error) {
	var content download
	_, err := c.do(ctx, get(taskPath(id, "/artifacts/"+url.PathEscape(name))), &content)
	return content, err
}
