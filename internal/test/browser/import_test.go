package browser

func testImport(c *console) {
	c.visit("#/data/sales")
	c.press("Import")
	c.act("document.querySelector('input[type=file]')", `
		const chosen = new DataTransfer()
		chosen.items.add(new File(['Sales\r\nShop;Order ID;total\r\neu;1;.50\r\neu;1;2.50\r\n'], 'eu.csv', { type: 'application/vnd.ms-excel' }))
		chosen.items.add(new File(['shop\torder_id\ttotal\nus\t1\t1234567890123456789\n'], 'us.tsv'))
		element.files = chosen.files
		element.dispatchEvent(new Event('change'))`)
	c.fill("Key fields", "shop, order id")
	c.fill("Number columns", "total")
	c.tick("Dry run: check the files, and write nothing")
	c.press("Check")
	c.matches(`eu\.csv\s+4\s+duplicate key`)
	c.inspect("import")

	c.fill("Duplicate keys", "last")
	c.press("Check")
	c.shows("Would import 2 keys. Duplicates left out: 1.")
	c.wantStored("sales/eu/1")

	c.tick("Dry run: check the files, and write nothing")
	c.press("Import")
	c.shows("Imported 2 keys.")
	c.wantStored("sales/eu/1", `{"Shop":"eu","Order ID":"1","total":2.50}`)
	c.wantStored("sales/us/1", `{"shop":"us","order_id":"1","total":1234567890123456789}`)

	c.fill("Format", "json")
	c.press("Import")
	c.shows("apply only to CSV and TSV")
}
