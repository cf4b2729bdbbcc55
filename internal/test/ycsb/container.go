package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
)

const (
	containerMiB = 1024 // memory limit of each container, including its page cache

	backupTimeout = 15 * time.Minute
)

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

// checkDocker fails unless Docker enforces memory and CPU limits. If it cannot, "docker run" only
// warns.
func checkDocker() error {
	supported, err := docker(nil, "info", "--format", "{{and .MemoryLimit .CPUCfsQuota}}")
	if err != nil {
		return err
	}
	if supported != "true" {
		return errors.New("memory or CPU limits are not supported on this machine")
	}
	return nil
}

// startContainers starts the stopped nodes in containers, with a memory limit, default settings and a
// backup location.
func (c *rondoCluster) startContainers(ctx context.Context) error {
	backupDir := filepath.Join(c.dir, "backups")
	if err := os.Mkdir(backupDir, 0o755); err != nil {
		return err
	}
	limit := fmt.Sprintf("%dm", containerMiB)
	return c.runInContainers(ctx, []string{"--memory", limit, "--memory-swap", limit}, "--backup-to", backupDir)
}

// runInContainers is startNodes with a container for each node, whose limits are flags of Docker. The
// image is empty; the binary and the data are mounted at their usual paths.
func (c *rondoCluster) runInContainers(ctx context.Context, limits []string, flags ...string) error {
	binary, err := exec.LookPath(c.processes[0].Binary)
	if err != nil {
		return err
	}
	binary, err = filepath.Abs(binary)
	if err != nil {
		return err
	}
	emptyTar := make([]byte, 1024)
	c.image, err = docker(emptyTar, "import", "-")
	if err != nil {
		return err
	}

	for _, p := range c.processes {
		p.Binary = binary
		p.Prefix = []string{
			"docker", "run", "--name", containerName(p.Name), "--network", "host",
			"--user", fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid()),
			"--volume", binary + ":" + binary + ":ro",
			"--volume", c.dir + ":" + c.dir,
		}
		p.Prefix = append(p.Prefix, limits...)
		p.Prefix = append(p.Prefix, c.image)
	}
	if err := c.startNodes(ctx, flags...); err != nil {
		return err
	}

	// The child processes are only Docker's clients.
	for i, n := range c.members {
		pid, err := docker(nil, "inspect", "--format", "{{.State.Pid}}", containerName(n.name))
		if err != nil {
			return err
		}
		c.members[i].pid, err = strconv.Atoi(pid)
		if err != nil || c.members[i].pid == 0 {
			return fmt.Errorf("the container of %s is not running: its process ID is %q", n.name, pid)
		}
	}
	return nil
}

func containerName(nodeName string) string {
	return fmt.Sprintf("rondo-ycsb-%d-%s", os.Getpid(), nodeName)
}

// removeContainers removes what runInContainers has created, if anything.
func (c *rondoCluster) removeContainers() error {
	if c.image == "" {
		return nil
	}
	args := []string{"rm", "--force"}
	for _, p := range c.processes {
		args = append(args, containerName(p.Name))
	}
	if _, err := docker(nil, args...); err != nil {
		return err
	}
	_, err := docker(nil, "rmi", c.image)
	return err
}

// startBackup returns the ID of a new backup job.
func (c *rondoCluster) startBackup(ctx context.Context) (string, error) {
	job, err := admin.StartBackup(ctx, c.bulk, api.BackupRequest{})
	if err != nil {
		return "", fmt.Errorf("start a backup: %w", err)
	}
	return job.ID, nil
}

// waitForBackup returns the number of keys that a backup job has saved.
func (c *rondoCluster) waitForBackup(ctx context.Context, id string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, backupTimeout)
	defer cancel()
	for {
		job, err := admin.Job(ctx, c.bulk, id)
		switch {
		case err != nil:
			return 0, fmt.Errorf("wait for the backup: %w", err)
		case job.State == api.JobSucceeded:
			return job.Progress.Keys, nil
		case job.Ended != nil:
			return 0, fmt.Errorf("the backup has not succeeded: %s", job.Error)
		}
		log.Printf("  the backup has saved %d keys", job.Progress.Keys)
		time.Sleep(5 * time.Second)
	}
}
