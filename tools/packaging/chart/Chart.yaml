apiVersion: v2
name: quorate
description: A replicated double-entry ledger.
version: 0.2.0
appVersion: 0.2.0
