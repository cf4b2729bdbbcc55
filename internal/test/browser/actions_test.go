package browser

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

//go:embed check.js
var check string

// nextFrame is a JavaScript promise that resolves when the console has redrawn itself.
const nextFrame = "new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(() => resolve(true))))"

// js returns a text as a JavaScript string literal.
func js(text string) string {
	encoded, _ := json.Marshal(text) // cannot fail
	return string(encoded)
}

// act waits until the expression find yields an element, and runs statements with it as "element".
func (b *tab) act(find, statements string) {
	b.t.Helper()
	b.until(fmt.Sprintf("(() => { const element = %s; if (!element) return false; %s; return %s })()", find, statements, nextFrame))
}

// enabled returns an expression for the first enabled element that has a selector and a text.
func enabled(selector, text string) string {
	return fmt.Sprintf("[...document.querySelectorAll(%s)].find((e) => e.innerText.trim() === %s && !e.matches(':disabled'))", js(selector), js(text))
}

// pressable selects the buttons and links outside the dialog.
const pressable = "main button, main a, header button, header a"

// press clicks on the button or link with a text.
func (b *tab) press(text string) {
	b.t.Helper()
	b.act(enabled(pressable, text), "element.click()")
}

// openNode follows the link to the page of a node.
func (b *tab) openNode(name string) {
	b.t.Helper()
	b.act(enabled(".node-link", name), "element.click()")
}

// answer clicks on a button of the confirmation dialog.
func (b *tab) answer(text string) {
	b.t.Helper()
	b.act(enabled("dialog[open] button", text), "element.click()")
}

// control returns an expression for the last form control whose label begins with this text node.
func control(label string) string {
	return fmt.Sprintf("[...document.querySelectorAll('label')].findLast((l) => l.checkVisibility() && l.firstChild.textContent.trim() === %s)?.control", js(label))
}

// fill enters a value into the control with a label, as soon as that is enabled.
func (b *tab) fill(label, value string) {
	b.t.Helper()
	b.act(control(label), fmt.Sprintf("if (element.matches(':disabled')) return false; element.value = %s; element.dispatchEvent(new Event('input'))", js(value)))
}

// tick toggles the checkbox with a label.
func (b *tab) tick(label string) {
	b.t.Helper()
	b.act(enabled("label:has(:enabled)", label), "element.click()")
}

// valueOf returns what the control with a label contains.
func (b *tab) valueOf(label string) string {
	b.t.Helper()
	b.until("!!" + control(label))
	return eval[string](b, control(label)+".value")
}

// typeKeys sends real keystrokes to the element that has the focus.
func (b *tab) typeKeys(keys string) {
	b.t.Helper()
	b.do(chromedp.KeyEvent(keys))
	b.until(nextFrame)
}

// visit shows another view of the console.
func (b *tab) visit(hash string) {
	b.t.Helper()
	eval[any](b, fmt.Sprintf(`new Promise((resolve) => {
		if (location.hash === %[1]s) resolve()
		addEventListener('hashchange', resolve, { once: true })
		location.hash = %[1]s
	}).then(() => %[2]s)`, js(hash), nextFrame))
}

// lacks checks that the page has no enabled button or link with any of these texts.
func (b *tab) lacks(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		if eval[bool](b, "!!"+enabled(pressable, text)) {
			b.t.Errorf("the page offers %q", text)
		}
	}
}

// inspect checks contrast, labels and overflow of the current view, on a desktop and a phone.
func (b *tab) inspect(name string) {
	b.t.Helper()
	type screen struct {
		scheme string
		width  int64
	}
	screens := []screen{{"dark", 390}, {"light", 1280}}
	if *shots != "" {
		screens = append([]screen{{"light", 390}, {"dark", 1280}}, screens...)
	}
	b.until("!document.querySelector('.wait')")
	for _, s := range screens {
		b.look(s.scheme, s.width)
		if faults := eval[string](b, check); faults != "" {
			b.t.Errorf("%s, %s, %d pixels: want no faults, got:\n%s", name, s.scheme, s.width, faults)
		}
		b.shot(fmt.Sprintf("%s-%s-%d", name, s.scheme, s.width))
	}
}

// docShot replaces a picture of the documentation by the top of the current view, if -docs is set.
func (b *tab) docShot(file string, height int64) {
	b.t.Helper()
	if !*docs {
		return
	}
	b.do(chromedp.EmulateViewport(1240, height))
	b.until("scrollTo(0, 0), " + nextFrame)
	picture, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	require.NoError(b.t, err)
	require.NoError(b.t, os.WriteFile(filepath.Join("docs", file), picture, 0o644))
	b.look("light", 1280)
}
