package node

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// browserPatience limits each step. It is sized for a loaded machine.
const browserPatience = 2 * time.Minute

// browser is one tab of a headless Chromium, driven over the DevTools protocol.
type browser struct {
	t        *testing.T
	to, from *os.File
	replies  *bufio.Reader
	session  string
	lastID   int
}

type params map[string]any

func startBrowser(t *testing.T) *browser {
	t.Helper()
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("SKIPPED: no chromium on this machine (apt-get install chromium); make test-all installs it")
	}
	commands, to, err := os.Pipe()
	must(t, err)
	from, replies, err := os.Pipe()
	must(t, err)
	profile, err := os.MkdirTemp("", "chromium-") //nolint:usetesting // t.TempDir fails if a killed process still writes while it is removed
	must(t, err)
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), chromium, "--headless", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe",
		"--user-data-dir="+profile, "--ignore-certificate-errors", "--hide-scrollbars",
		"--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1") // no traffic leaves this machine
	cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{commands, replies}, &syscall.SysProcAttr{Setpgid: true}
	must(t, cmd.Start())
	_, _ = commands.Close(), replies.Close()
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_, _, _, _ = cmd.Wait(), to.Close(), from.Close(), os.RemoveAll(profile)
	})
	b := &browser{t: t, to: to, from: from, replies: bufio.NewReader(from)}
	tab := b.do("Target.createTarget", params{"url": "about:blank"}).TargetID
	b.session = b.do("Target.attachToTarget", params{"targetId": tab, "flatten": true}).SessionID
	b.do("Network.enable", params{})
	b.do("Emulation.setFocusEmulationEnabled", params{"enabled": true})
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// reply has the fields of all results that the tests read.
type reply struct {
	TargetID, SessionID string
	Data                []byte
	Result              struct{ Value string }
}

func (b *browser) call(method string, with params) (reply, error) {
	b.t.Helper()
	b.lastID++
	command := params{"id": b.lastID, "method": method, "params": with}
	if b.session != "" {
		command["sessionId"] = b.session
	}
	text, err := json.Marshal(command)
	must(b.t, err)
	_, err = b.to.Write(append(text, 0))
	must(b.t, err)
	must(b.t, b.from.SetReadDeadline(time.Now().Add(browserPatience)))
	for {
		text, err := b.replies.ReadBytes(0)
		must(b.t, err)
		var message struct {
			ID     int
			Result reply
			Error  *struct{ Message string }
		}
		must(b.t, json.Unmarshal(text[:len(text)-1], &message))
		switch {
		case message.ID != b.lastID: // an event
		case message.Error != nil:
			return reply{}, fmt.Errorf("%s: %s", method, message.Error.Message)
		default:
			return message.Result, nil
		}
	}
}

func (b *browser) do(method string, with params) reply {
	b.t.Helper()
	r, err := b.call(method, with)
	must(b.t, err)
	return r
}

// await evaluates an expression until its value contains want, and returns that value.
func (b *browser) await(expression, want string) (value string) {
	b.t.Helper()
	testutil.WaitFor(b.t, browserPatience, func() error {
		r, err := b.call("Runtime.evaluate", params{"expression": "document.readyState == 'complete' ? String(" + expression + ") : ''"})
		if value = r.Result.Value; err != nil || !strings.Contains(value, want) {
			return fmt.Errorf("%s is %.2000q, want %q (error: %w)", expression, value, want, err)
		}
		return nil
	})
	return value
}

// see waits until the page shows a text, and returns all of its text.
func (b *browser) see(text string) string {
	b.t.Helper()
	return b.await("document.body.innerText", text)
}

// enter focuses an element, types a text, and presses Enter.
func (b *browser) enter(selector, text string) {
	b.t.Helper()
	b.await(fmt.Sprintf("(document.querySelector(%[1]q).focus(), document.activeElement.matches(%[1]q))", selector), "true")
	if text != "" {
		b.do("Input.insertText", params{"text": text})
	}
	b.do("Input.dispatchKeyEvent", params{"type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r"})
}

// look checks that the page fits a screen, and saves a screenshot if LOCKCLUSTER_SCREENSHOTS names a directory.
func (b *browser) look(name string, width, height int, scheme string) {
	b.t.Helper()
	b.do("Emulation.setDeviceMetricsOverride", params{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false})
	b.do("Emulation.setEmulatedMedia", params{"features": []params{{"name": "prefers-color-scheme", "value": scheme}}})
	b.await("`<${document.documentElement.scrollWidth}>`", fmt.Sprintf("<%d>", width))
	if dir := os.Getenv("LOCKCLUSTER_SCREENSHOTS"); dir != "" {
		must(b.t, os.WriteFile(filepath.Join(dir, name+".png"), b.do("Page.captureScreenshot", params{}).Data, 0o600))
	}
}
