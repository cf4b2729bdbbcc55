// Lists what is wrong with a page for people who cannot see it well, or have a small screen.
;(() => {
  const canvas = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })

  /** Red, green, blue and alpha of any CSS color, each from 0 to 255. */
  function channels(color) {
    canvas.clearRect(0, 0, 1, 1)
    canvas.fillStyle = color
    canvas.fillRect(0, 0, 1, 1)
    return [...canvas.getImageData(0, 0, 1, 1).data]
  }

  /** The relative luminance, as WCAG 2 defines it. */
  function luminance([red, green, blue]) {
    function linear(channel) {
      const value = channel / 255
      return value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4
    }
    return 0.2126 * linear(red) + 0.7152 * linear(green) + 0.0722 * linear(blue)
  }

  function background(element) {
    if (!element) return [255, 255, 255]
    const color = channels(getComputedStyle(element).backgroundColor)
    return color[3] === 255 ? color : background(element.parentElement)
  }

  function contrast(element) {
    const style = getComputedStyle(element)
    const text = luminance(channels(element.closest('svg') ? style.fill : style.color))
    const behind = luminance(background(element))
    return (Math.max(text, behind) + 0.05) / (Math.min(text, behind) + 0.05)
  }

  function* lowContrast() {
    const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
    while (walker.nextNode()) {
      const text = walker.currentNode.data.trim()
      const element = walker.currentNode.parentElement
      if (!text || !element.checkVisibility({ checkOpacity: true })) continue
      if (element.closest('button:disabled, .unseen, option')) continue
      const ratio = contrast(element)
      if (ratio < 4.5) yield `contrast of ${ratio.toFixed(1)}: ${text.slice(0, 40)}`
    }
  }

  /** What a screen reader calls an element. The content of a form control is not its name. */
  function accessibleName(element) {
    const isControl = element.matches('input, select, textarea')
    const text = isControl ? element.labels[0]?.innerText : element.textContent
    return element.getAttribute('aria-label') || text?.trim() || element.getAttribute('title')
  }

  function* unnamed() {
    const selector = 'a, button, input, select, textarea, [role=img], progress'
    for (const element of document.querySelectorAll(selector)) {
      if (element.checkVisibility() && !accessibleName(element)) {
        yield `no name: ${element.outerHTML.slice(0, 100)}`
      }
    }
  }

  function* overflow() {
    const width = document.documentElement.scrollWidth
    if (width <= innerWidth) return
    const elements = [...document.querySelectorAll('main *')]
    const wide = elements.filter((element) => element.getBoundingClientRect().right > innerWidth + 1)
    const examples = wide.slice(0, 3).map((element) => element.outerHTML.slice(0, 90))
    yield `wider than the screen: ${width} > ${innerWidth}, ${examples.join(' ')}`
  }

  return [...new Set([...lowContrast(), ...unnamed(), ...overflow()])].join('\n')
})()
