// Lists what is wrong with a page for people who cannot see it well, or have a small screen.
(() => {
  const out = []
  const rgb = (text) => {
    const canvas = rgb.canvas ??= new OffscreenCanvas(1, 1).getContext('2d',
      { willReadFrequently: true })
    canvas.clearRect(0, 0, 1, 1)
    canvas.fillStyle = text
    canvas.fillRect(0, 0, 1, 1)
    return [...canvas.getImageData(0, 0, 1, 1).data]
  }
  const light = ([r, g, b]) => [r, g, b].map((c) => {
    c /= 255
    return c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4
  }).reduce((sum, c, i) => sum + c * [0.2126, 0.7152, 0.0722][i], 0)
  const behind = (e) => {
    for (; e; e = e.parentElement) {
      const c = rgb(getComputedStyle(e).backgroundColor)
      if (c[3] === 255) return c
    }
    return [255, 255, 255]
  }
  const name = (e) => (e.getAttribute('aria-label') ?? e.innerText ?? e.textContent ?? '').trim() ||
    e.getAttribute('title') || e.getAttribute('alt') || (e.labels?.length ? e.labels[0].innerText
      : '')
  const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
  while (walk.nextNode()) {
    const text = walk.currentNode.data.trim(), e = walk.currentNode.parentElement
    if (!text || !e.checkVisibility({ checkOpacity: true })
      || e.closest('[disabled], .unseen, option')) continue
    const style = getComputedStyle(e)
    const [a, b] = [light(rgb(e.closest('svg') ? style.fill : style.color)), light(behind(e))].sort(
      (x, y) => y - x)
    const contrast = (a + 0.05) / (b + 0.05)
    if (contrast < 4.5) out.push(`contrast of ${contrast.toFixed(1)}: ${text.slice(0, 40)}`)
  }
  for (const e of document.querySelectorAll(
    'a, button, input, select, textarea, [role=img], progress')) {
    if (e.checkVisibility() && !name(e)) out.push('no name: ' + e.outerHTML.slice(0, 100))
  }
  if (document.documentElement.scrollWidth > innerWidth) {
    const wide = [...document.querySelectorAll('main *')].filter((e) =>
      e.getBoundingClientRect().right > innerWidth + 1)
    out.push(`wider than the screen: ${document.documentElement.scrollWidth} > ${innerWidth}, ` +
      wide.slice(0, 3).map((e) => e.outerHTML.slice(0, 90)).join(' '))
  }
  return [...new Set(out)].join('\n')
})()
