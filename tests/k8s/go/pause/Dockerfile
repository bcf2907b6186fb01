FROM scratch AS pause
COPY --from=build /out/ /
USER 65532:65532
ENTRYPOINT ["/pause"]
