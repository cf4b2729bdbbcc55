// Browser features that the console uses, and that TypeScript 4.8 of Debian 12 does not know.

interface MapConstructor {
  groupBy(items: Iterable<any>, keyOf: (item: any) => any): Map<any, any[]>
}

interface Element {
  checkVisibility(): boolean
}

interface URLSearchParams {
  readonly size: number
}
