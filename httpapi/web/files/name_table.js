// A table of named things, such as buckets or users, that can be filtered by name.

import { h } from './dom.js'
import { plural } from './format.js'
import { textInput } from './forms.js'
import { table } from './widgets.js'

const maxRows = 200
const maxUnfilteredRows = 10

/**
 * A card with the items whose names contain view.filter. noun names one item, and row returns the
 * table row of one. The card has the class NOUN-table.
 */
export function nameTable(view, { noun, caption, columns, items, row }) {
  if (items.length === 0) return h('p', { class: 'card soft empty' }, `No ${noun}s yet.`)
  const matching = items.filter((item) => item.name.includes(view.filter))
  const hiddenCount = matching.length - maxRows
  return h('section', { class: `card table ${noun}-table` },
    items.length > maxUnfilteredRows &&
      textInput(view, 'filter', {
        type: 'search',
        placeholder: 'Filter by name',
        'aria-label': 'Filter by name',
      }),
    table(caption, columns, matching.slice(0, maxRows).map(row)),
    hiddenCount > 0 &&
      h('p', { class: 'soft' },
        `${plural(hiddenCount, `more ${noun}`)}. Filter by name to find them.`,
      ),
  )
}
