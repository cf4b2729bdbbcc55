package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// containers runs each node of a cluster in a container with a memory limit, which includes the page
// cache. The image is empty; the binary and the data are mounted at their usual paths.
type containers struct {
	image     string
	memoryMiB int
	names     map[string]string // of the containers, by the name of the node
}

func newContainers(memoryMiB int) (*containers, error) {
	emptyTar := make([]byte, 1024)
	image, err := docker(emptyTar, "import", "-")
	if err != nil {
		return nil, err
	}
	return &containers{image: image, memoryMiB: memoryMiB, names: map[string]string{}}, nil
}

// commandPrefix returns the words to put before a node's command line. A variable is NAME=value.
func (c *containers) commandPrefix(s site, nodeName string, variables ...string) []string {
	imageID := strings.TrimPrefix(c.image, "sha256:")
	c.names[nodeName] = fmt.Sprintf("rondo-ycsb-%.12s-%s", imageID, nodeName)
	limit := fmt.Sprintf("%dm", c.memoryMiB)
	prefix := []string{
		"docker", "run", "--name", c.names[nodeName], "--network", "host",
		"--memory", limit, "--memory-swap", limit,
		"--user", fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid()),
		"--volume", s.binary + ":" + s.binary + ":ro",
		"--volume", s.dir + ":" + s.dir,
	}
	for _, variable := range variables {
		prefix = append(prefix, "--env", variable)
	}
	return append(prefix, c.image)
}

// pid returns the ID of a node's process. The process of its command line is only Docker's client.
func (c *containers) pid(nodeName string) (int, error) {
	text, err := docker(nil, "inspect", "--format", "{{.State.Pid}}", c.names[nodeName])
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(text)
	if err != nil || pid == 0 {
		return 0, fmt.Errorf("the container of %s is not running: its process ID is %q", nodeName, text)
	}
	return pid, nil
}

// remove ends the nodes, and removes their containers and the image.
func (c *containers) remove() error {
	var errs []error
	for _, name := range c.names {
		_, err := docker(nil, "rm", "--force", name)
		errs = append(errs, err)
	}
	_, err := docker(nil, "rmi", c.image)
	return errors.Join(append(errs, err)...)
}

// docker runs a command of Docker, and returns its output.
func docker(input []byte, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("docker", args...)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("docker %s: %w: %s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(output)), nil
}

// checkDocker fails unless Docker enforces memory limits. If it cannot, "docker run" only warns.
func checkDocker() error {
	supported, err := docker(nil, "info", "--format", "{{.MemoryLimit}}")
	if err != nil {
		return err
	}
	if supported != "true" {
		return errors.New("memory limits are not supported on this machine")
	}
	return nil
}
